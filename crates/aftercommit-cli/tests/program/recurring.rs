//! Recurring events in a config file.

use std::collections::BTreeSet;

use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime, Time};

use crate::each_database::on_databases;
use crate::job::Job;
use crate::service::{Service, until};

const SCHEMA: &str = "CREATE TABLE runs (due text)";
const HANDLER: &str = "[on.tick]\nsql = 'INSERT INTO runs VALUES (:at)'\nparams.at.text = '/at'";

on_databases!(outage_leaves_all_or_the_latest_for_three_instances, edit_waits_for_the_old_instance);

fn config(cron: &str, more: &str) -> String {
    format!(
        "topics = 'jobs'\nrelay = true\n[recurring.tick]\ncron = '{cron}'\nzone = 'UTC'\n{more}\n{HANDLER}"
    )
}

fn runs(job: &Job) -> Vec<OffsetDateTime> {
    let rows = job.rows("SELECT due FROM runs ORDER BY due");
    rows.iter().map(|text| OffsetDateTime::parse(text, &Rfc3339).unwrap()).collect()
}

fn set_next(job: &Job, at: OffsetDateTime) {
    let text = at.format(&Rfc3339).unwrap().replace('Z', ".000Z");
    job.rows(&format!("UPDATE outbox_recurring SET next_at = '{text}'"));
}

fn start_together(job: &Job) -> [Service; 3] {
    [(); 3].map(|()| Service::start(&job.home, &["consume", "--config", "c.toml"]))
}

fn outage_leaves_all_or_the_latest_for_three_instances(database: Option<String>) {
    // Half a day from either occurrence, so that none becomes due during the test.
    let earlier = OffsetDateTime::now_utc() - Duration::hours(12);
    let latest = earlier.replace_time(Time::from_hms(earlier.hour(), 0, 0).unwrap());
    let daily = format!("0 {} * * *", latest.hour());
    let job = Job::new(database, SCHEMA, &config(&daily, ""));
    let instance = job.start(&[]);
    job.until_rows("outbox_recurring", 1);
    instance.stop();
    assert_eq!(job.count("outbox_events"), 0, "the first start has missed nothing");

    set_next(&job, latest - Duration::days(109));
    job.run("status").expect_prints(1, &["the recurring event tick is overdue"]);
    let instances = start_together(&job);
    job.until_rows("runs", 1);
    drop(instances);
    assert_eq!(runs(&job), [latest]);
    assert_eq!(job.count("outbox_events"), 1);

    // As after a restore, the latest one has the same id again. One transaction appends only 100.
    job.rows("DELETE FROM outbox_relays");
    job.configure(&config(&daily, "missed = 'all'"));
    set_next(&job, latest - Duration::days(109));
    let _instances = start_together(&job);
    job.until_rows("runs", 110);
    assert_eq!(runs(&job), Vec::from_iter((0..110).rev().map(|days| latest - Duration::days(days))));
    assert_eq!(job.count("outbox_events"), 110);
    let status = job.run("status --json").json();
    assert_eq!(status.at("/recurring/0/state"), "active");
    assert_eq!(*status.at("/recurring/0/lastRun"), latest.format(&Rfc3339).unwrap());
    assert_eq!(*status.at("/recurring/0/nextRun"), (latest + Duration::DAY).format(&Rfc3339).unwrap());
}

fn edit_waits_for_the_old_instance(database: Option<String>) {
    let job = Job::new(database, SCHEMA, &config("0-58/2 * * * * *", "missed = 'all'"));
    let is_odd = |at: &OffsetDateTime| at.second() % 2 == 1;
    let old = job.start(&[]);
    job.until_rows("outbox_recurring", 1);
    job.configure(&config("1-59/2 * * * * *", "missed = 'all'"));
    let new = job.start(&[]);
    until("the edit in the status", || {
        job.run("status").out.contains("declare the recurring event tick differently")
    });
    let before = job.count("runs");
    until("two more runs", || job.count("runs") >= before + 2);
    assert!(!runs(&job).iter().any(is_odd));
    job.run_on_database("status forget-recurring --name tick")
        .expect_stderr(3, "a running relay declares tick");

    old.stop();
    until("a run of the new definition", || runs(&job).iter().any(is_odd));
    new.stop();
    let runs = runs(&job);
    assert!(runs.is_sorted_by_key(is_odd), "{runs:?}");
    job.run_on_database("status forget-recurring --name tick").expect(0);
    assert_eq!(job.count("outbox_recurring"), 0);
}

#[test]
fn file_that_could_not_run_its_occurrences_is_refused() {
    let job = Job::new(None, SCHEMA, "");
    let nightly = config("0 3 * * *", "");
    for (config, expected) in [
        (config("0 0 30 2 *", ""), "never matches"),
        (config("0 3 * *", ""), "write minute, hour"),
        (config("0 3 * * *", "missed = 'some'"), "\"latest\" or \"all\""),
        (config("0 3 * * *", "type = 'tock'"), "would receive its occurrences"),
        (nightly.replace("zone = 'UTC'", ""), "zone"),
        (nightly.replace("UTC", "CEST"), "IANA"),
        (nightly.replace("relay = true", ""), "relay"),
        (format!("id = '/orderId'\n{nightly}"), "cannot read its occurrences"),
        (format!("key = '/name'\n{nightly}"), "one id or key"),
    ] {
        job.configure(&config);
        job.run("consume").expect_stderr(2, expected);
    }
}

#[cfg(feature = "postgres")]
#[test]
fn each_of_100_is_appended_once_through_kills_and_a_database_restart() {
    use test_servers::services::postgres::{Node, Shutdown};

    let node = Node::start(Default::default()).unwrap();
    let job = Job::new(Some(node.url()), SCHEMA, &config("* * * * * *", "missed = 'all'"));
    let mut instances = start_together(&job);
    job.until_rows("pg_tables WHERE tablename = 'outbox_recurring'", 1);
    for round in 1..=10 {
        until("ten more occurrences", || job.count("outbox_events") >= round * 10);
        if round == 5 {
            node.restart(Shutdown::Immediate).unwrap();
        }
        if round == 7 {
            instances = start_together(&job);
        }
        instances[round % 3] = Service::start(&job.home, &["consume", "--config", "c.toml"]);
    }
    let first =
        job.rows("SELECT convert_from(payload, 'UTF8')::json ->> 'at' FROM outbox_events ORDER BY position");
    let times = Vec::from_iter(first.iter().map(|text| OffsetDateTime::parse(text, &Rfc3339).unwrap()));
    assert!(times.is_sorted_by(|earlier, later| *later - *earlier == Duration::SECOND), "{first:?}");
    until("their runs", || BTreeSet::from_iter(runs(&job)).is_superset(&BTreeSet::from_iter(times.clone())));
    assert_eq!(runs(&job)[..times.len()], times);
}
