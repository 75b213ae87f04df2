use time::format_description::well_known::Rfc3339;

use super::*;

#[derive(Serialize)]
struct Due;

impl EventType for Due {
    const TOPIC: &str = "jobs";
    const TYPE: &str = "job.due";

    fn aggregate_id(&self) -> Option<String> {
        Some("shared".to_owned())
    }
}

fn recurring(cron: &str, zone: &str) -> Recurring {
    Recurring::new("job", cron, zone, |_| Due).unwrap()
}

fn time(text: &str) -> OffsetDateTime {
    OffsetDateTime::parse(text, &Rfc3339).unwrap()
}

fn times(step: &Step) -> Vec<String> {
    step.events.iter().map(|event| event.message().occurred_at.unwrap().format(&Rfc3339).unwrap()).collect()
}

/// The occurrences of a relay that checks every ten minutes, and of one that was stopped throughout. They must be equal.
fn between(cron: &str, zone: &str, from: &str, to: &str) -> Vec<String> {
    let job = recurring(cron, zone);
    let first = job.adopt(None, time(from)).unwrap();
    let mut record = first.clone();
    let mut all = Vec::new();
    let mut now = time(from);
    while now <= time(to) {
        if let Some(step) = job.due(&record, now).unwrap() {
            all.extend(times(&step));
            record = step.record;
        }
        now += time::Duration::minutes(10);
    }
    assert_eq!(times(&job.all_missed().due(&first, time(to)).unwrap().unwrap()), all);
    all
}

#[test]
fn fixed_hour_that_a_clock_change_skips_occurs_once() {
    for cron in ["30 2 * * *", "*/30 2 * * *", "0,30 2 * * *"] {
        let found = between(cron, "Europe/Berlin", "2027-03-27T12:00:00Z", "2027-03-28T12:00:00Z");
        assert_eq!(found, ["2027-03-28T03:00:00+02:00"], "{cron}");
    }
    let midnight = between("@daily", "America/Santiago", "2027-09-04T12:00:00Z", "2027-09-05T12:00:00Z");
    assert_eq!(midnight, ["2027-09-05T01:00:00-03:00"]);
}

#[test]
fn fixed_hour_that_a_clock_change_repeats_occurs_once() {
    let on_that_day = |cron| between(cron, "Europe/Berlin", "2027-10-30T20:00:00Z", "2027-10-31T20:00:00Z");
    assert_eq!(on_that_day("30 2 * * *"), ["2027-10-31T02:30:00+02:00"]);
    assert_eq!(on_that_day("30 2,14 * * *"), ["2027-10-31T02:30:00+02:00", "2027-10-31T14:30:00+01:00"]);
    assert_eq!(on_that_day("*/30 2 * * *"), ["2027-10-31T02:00:00+02:00", "2027-10-31T02:30:00+02:00"]);
}

#[test]
fn wildcard_hour_follows_elapsed_time() {
    let spring = between("30 * * * *", "Europe/Berlin", "2027-03-28T00:00:00Z", "2027-03-28T02:00:00Z");
    assert_eq!(spring, ["2027-03-28T01:30:00+01:00", "2027-03-28T03:30:00+02:00"]);
    let autumn = between("@hourly", "Europe/Berlin", "2027-10-30T23:30:00Z", "2027-10-31T02:30:00Z");
    assert_eq!(
        autumn,
        ["2027-10-31T02:00:00+02:00", "2027-10-31T02:00:00+01:00", "2027-10-31T03:00:00+01:00"]
    );
}

#[test]
fn seconds_neither_stop_nor_repeat_at_a_clock_change() {
    let job = recurring("*/15 * * * * *", "Europe/London");
    for start in ["2027-03-28T00:00:00Z", "2027-10-30T23:30:00Z"] {
        let mut record = job.adopt(None, time(start)).unwrap();
        for _ in 0..3 * 240 {
            let step = job.due(&record, record.next_at).unwrap().unwrap();
            assert_eq!(step.record.last_at, Some(record.next_at));
            assert_eq!(step.record.next_at - record.next_at, time::Duration::seconds(15));
            record = step.record;
        }
    }
}

#[test]
fn each_day_of_a_year_has_one_occurrence_in_zones_with_unusual_changes() {
    for zone in
        ["Europe/Berlin", "America/Santiago", "America/Havana", "Australia/Lord_Howe", "Antarctica/Troll"]
    {
        for cron in ["0 0 * * *", "30 1 * * *", "15 2 * * *", "30 23 * * *"] {
            let job = recurring(cron, zone);
            let mut record = job.adopt(None, time("2027-01-01T00:00:00Z")).unwrap();
            for _ in 0..365 {
                // A relay checks at the time itself, and again after the clock may have been set back.
                let step = job.due(&record, record.next_at).unwrap().unwrap();
                let is_repeated = job.due(&step.record, record.next_at + time::Duration::hours(3)).unwrap();
                assert!(step.events.len() == 1 && is_repeated.is_none(), "{zone} {cron} {}", record.next_at);
                assert_eq!(
                    step.record.next_at.date(),
                    record.next_at.date().next_day().unwrap(),
                    "{zone} {cron}"
                );
                record = step.record;
            }
        }
    }
}

#[test]
fn latest_missed_occurrence_is_not_the_repeat_of_a_fixed_hour() {
    let job = recurring("30 2 * * *", "Europe/Berlin");
    let record = job.adopt(None, time("2027-10-28T12:00:00Z")).unwrap();
    for now in ["2027-10-31T02:45:00+02:00", "2027-10-31T02:15:00+01:00", "2027-10-31T02:45:00+01:00"] {
        let step = job.due(&record, time(now)).unwrap().unwrap();
        assert_eq!(times(&step), ["2027-10-31T02:30:00+02:00"], "{now}");
        assert_eq!(step.record.next_at, time("2027-11-01T02:30:00+01:00"));
    }
}

#[test]
fn the_29th_of_february_occurs_only_in_leap_years() {
    let job = recurring("0 0 29 2 *", "UTC").all_missed();
    let record = job.adopt(None, time("2093-01-01T00:00:00Z")).unwrap();
    let step = job.due(&record, time("2105-01-01T00:00:00Z")).unwrap().unwrap();
    assert_eq!(times(&step), ["2096-02-29T00:00:00Z", "2104-02-29T00:00:00Z"]);
}

#[test]
fn invalid_definition_is_refused_with_its_cause() {
    for (name, cron, zone, expected) in [
        ("job", "0 0 30 2 *", "UTC", "never matches"),
        ("job", "0 0 31 4,6 *", "Europe/Berlin", "never matches"),
        ("job", "0 25 * * *", "UTC", "write minute, hour"),
        ("job", "", "UTC", "write minute, hour"),
        ("job", "@reboot", "UTC", "write minute, hour"),
        ("job", "0 0 0 1 1 * 2030", "UTC", "write minute, hour"),
        ("job", "0 3 * * *", "Europe/Berlim", "IANA"),
        ("a job", "0 3 * * *", "UTC", "1 to 128"),
    ] {
        let error = Recurring::new(name, cron, zone, |_| Due).unwrap_err().to_string();
        assert!(error.contains(expected), "{cron}: {error}");
    }
}

#[test]
fn outage_leaves_the_latest_occurrence_or_all_in_batches() {
    let job = recurring("* * * * *", "UTC");
    let mut record = job.adopt(None, time("2027-01-01T00:00:30Z")).unwrap();
    assert!(job.due(&record, time("2027-01-01T00:00:59.9Z")).unwrap().is_none());
    let now = time("2027-01-01T03:00:00.5Z");
    let latest = job.due(&record, now).unwrap().unwrap();
    assert_eq!(times(&latest), ["2027-01-01T03:00:00Z"]);
    assert_eq!(latest.record.next_at, time("2027-01-01T03:01:00Z"));

    record.is_last_pending = true;
    assert!(job.due(&record, now).unwrap().is_none(), "the last one has not left the outbox");
    let job = job.all_missed();
    let first = job.due(&record, now).unwrap().unwrap();
    let second = job.due(&first.record, now).unwrap().unwrap();
    assert_eq!([first.events.len(), second.events.len()], [100, 80]);
    assert_eq!(second.record.next_at, latest.record.next_at);
}

#[test]
fn each_occurrence_is_its_own_aggregate_with_a_repeatable_id() {
    let job = recurring("0 3 * * *", "Europe/Berlin");
    let record = job.adopt(None, time("2027-01-09T12:00:00Z")).unwrap();
    let step = job.due(&record, time("2027-01-10T12:00:00Z")).unwrap().unwrap();
    assert_eq!(step.events[0].id().as_str(), "recurring:job:2027-01-10T02:00:00Z");
    assert_eq!(step.events[0].message().aggregate_id.as_deref(), Some("recurring:job:2027-01-10T02:00:00Z"));
}

#[test]
fn edit_keeps_a_due_occurrence_and_invents_no_missed_one() {
    let monthly = recurring("0 3 1 * *", "UTC").adopt(None, time("2027-01-10T00:00:00Z")).unwrap();
    let hourly = recurring("0 * * * *", "UTC").all_missed();
    let edited = hourly.adopt(Some(&monthly), time("2027-01-20T10:30:00Z")).unwrap();
    assert_eq!(edited.next_at, time("2027-01-20T11:00:00Z"));

    let now = time("2027-02-01T03:05:00Z");
    let earlier_hour = recurring("0 2 1 * *", "UTC");
    let step = earlier_hour.due(&earlier_hour.adopt(Some(&monthly), now).unwrap(), now).unwrap().unwrap();
    assert_eq!(times(&step), ["2027-02-01T03:00:00Z"]);
    assert_eq!(step.record.next_at, time("2027-03-01T02:00:00Z"));
}
