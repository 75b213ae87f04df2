use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const PREFETCH: usize = 20;

/// A reservation for a partition without stored metadata.
fn fresh() -> Reservation {
    let mut reservation = Reservation::new(PREFETCH);
    reservation.load(None);
    reservation
}

#[test]
fn only_the_first_message_waits_for_a_commit() {
    let mut reservation = Reservation::new(PREFETCH);
    assert_eq!((reservation.redelivered(7), reservation.is_due(8)), (None, false), "not loaded yet");
    reservation.load(None);
    assert_eq!((reservation.redelivered(7), reservation.is_due(8)), (None, true));
    let reserved = reservation.request(8);
    assert_eq!(reservation.redelivered(7), None, "the commit is unconfirmed");
    reservation.grant(reserved);
    for offset in 7..28 {
        assert_eq!(reservation.redelivered(offset), Some(Redelivered::No), "{offset}");
    }
    assert_eq!(reservation.redelivered(28), None);
    assert!(!reservation.is_due(18) && reservation.is_due(19), "renewed long before it is exhausted");
}

#[test]
fn offsets_reserved_by_an_earlier_owner_are_possible_redeliveries() {
    let mut reservation = Reservation::new(PREFETCH);
    reservation.load(Some(100));
    assert_eq!(reservation.redelivered(99), Some(Redelivered::Unknown));
    assert_eq!(reservation.redelivered(100), None);
    reservation.grant(130);
    assert_eq!(reservation.redelivered(99), Some(Redelivered::Unknown));
    assert_eq!(reservation.redelivered(100), Some(Redelivered::No));
    let rewound = reservation.rewound();
    assert_eq!(rewound.redelivered(129), Some(Redelivered::Unknown), "may have been delivered");
    assert_eq!(rewound.redelivered(130), None);
}

#[test]
fn reservation_shrinks_to_the_delivered_offsets_when_it_ends() {
    let mut reservation = fresh();
    reservation.grant(30);
    reservation.end(12);
    assert!(reservation.is_due(12));
    let reserved = reservation.request(12);
    reservation.grant(reserved);
    assert_eq!((reserved, reservation.is_due(12)), (12, false));

    let mut unused = Reservation::new(PREFETCH);
    unused.load(Some(30));
    unused.end(12);
    assert!(!unused.is_due(12), "an earlier owner may have delivered offsets below 30");
}

#[test]
fn reservation_grows_while_messages_wait_and_shrinks_when_unused() {
    let (mut reservation, mut next) = (fresh(), 0);
    // Counts the records that wait when `count` arrive per round trip.
    let mut waiting = |reservation: &mut Reservation, count: i64| {
        let reserved = reservation.request(next);
        let range = next..next + count;
        let waiting = range.filter(|offset| reservation.redelivered(*offset).is_none()).count();
        (0..waiting).for_each(|_| reservation.wait());
        next += count;
        reservation.grant(reserved);
        waiting
    };
    assert!((0..10).map(|_| waiting(&mut reservation, 1000)).sum::<usize>() > 0);
    assert_eq!(
        (0..10).map(|_| waiting(&mut reservation, 1000)).sum::<usize>(),
        0,
        "the reservation is large enough"
    );
    assert_eq!((0..20).map(|_| waiting(&mut reservation, 1)).sum::<usize>(), 0);
    assert_eq!(reservation.distance, reservation.min_distance);
}

#[test]
fn steady_stream_stops_forcing_commits() {
    let mut reservation = fresh();
    let step = i64::try_from(PREFETCH).unwrap() * 3 / 4;
    let forced = (0..10).filter(|commit| {
        let reserved = reservation.request(commit * step);
        reservation.grant(reserved);
        reservation.is_due((commit + 1) * step)
    });
    assert_eq!(forced.collect::<Vec<_>>(), [0]);
    assert_eq!(reservation.distance, 2 * reservation.min_distance);
}

#[test]
fn foreign_commit_metadata_reserves_nothing() {
    assert_eq!(reserved(5, &metadata(5, 9)), Some(9));
    assert_eq!(reserved(5, &metadata(9, 5)), Some(5), "everything delivered is settled");
    assert_eq!(reserved(5, &metadata(5, i64::MIN)), Some(5));
    for metadata in ["", "noted by hand", "aftercommit out=", "aftercommit out=-3", "aftercommit out=3 "] {
        assert_eq!(reserved(5, metadata), None, "{metadata:?}");
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// The next record arrives, after a gap.
    Read { gap: i64 },
    /// Delivers everything that is reserved.
    Deliver,
    /// A commit is sent.
    Send,
    /// The commit is confirmed.
    Confirm,
    /// The member crashes; `applied`: its in-flight commit is applied.
    Crash { applied: bool },
    /// The member shuts down gracefully.
    Leave,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0..30_i64).prop_map(|gap| Step::Read { gap }),
        8 => Just(Step::Deliver),
        4 => Just(Step::Send),
        4 => Just(Step::Confirm),
        1 => any::<bool>().prop_map(|applied| Step::Crash { applied }),
        1 => Just(Step::Leave),
    ]
}

/// The broker's state, and every record that was ever delivered.
#[derive(Debug, Default)]
struct Model {
    /// Nothing is settled, so each member reads it from the start.
    log: Vec<i64>,
    stored: Option<i64>,
    delivered: BTreeSet<i64>,
}

/// One owner of the partition.
struct Member {
    reservation: Reservation,
    read: usize,
    in_flight: usize,
    sent: Option<i64>,
}

impl Model {
    fn member(&self) -> Member {
        let mut reservation = Reservation::new(1);
        reservation.load(self.stored);
        Member { reservation, read: 0, in_flight: 0, sent: None }
    }

    fn deliver(&mut self, member: &mut Member) -> Result<(), TestCaseError> {
        while let Some(offset) = self.log[..member.read].get(member.in_flight)
            && let Some(flag) = member.reservation.redelivered(*offset)
        {
            prop_assert!(
                flag == Redelivered::Unknown || !self.delivered.contains(offset),
                "{} had been delivered",
                offset
            );
            self.delivered.insert(*offset);
            member.in_flight += 1;
        }
        Ok(())
    }

    fn revoke(&mut self, member: &mut Member) {
        let Some(last) = self.log[..member.read].last() else { return };
        let first_undelivered = self.log[..member.read].get(member.in_flight).copied().unwrap_or(last + 1);
        member.reservation.end(first_undelivered);
        if member.reservation.is_due(first_undelivered) {
            self.stored = Some(member.reservation.request(first_undelivered));
        }
    }
}

proptest! {
    #[test]
    fn redelivery_is_never_reported_as_a_first_delivery(steps in vec(step(), 0..200)) {
        let mut model = Model::default();
        let mut member = model.member();
        for step in steps {
            match step {
                Step::Read { gap } => {
                    if member.read == model.log.len() {
                        let next = model.log.last().map_or(0, |last| last + 1);
                        model.log.push(next + gap);
                    }
                    member.read += 1;
                    if member.reservation.redelivered(model.log[member.read - 1]).is_none() {
                        member.reservation.wait();
                    }
                }
                Step::Deliver => model.deliver(&mut member)?,
                Step::Send if member.sent.is_none() && member.read > 0 => {
                    let next = model.log[member.read - 1] + 1;
                    member.sent = Some(member.reservation.request(next));
                }
                Step::Confirm => if let Some(sent) = member.sent.take() {
                    model.stored = Some(sent);
                    member.reservation.grant(sent);
                    model.deliver(&mut member)?;
                    prop_assert!(sent <= model.log[member.read - 1] || member.in_flight == member.read, "a record would wait forever");
                },
                Step::Crash { applied } => {
                    model.stored = member.sent.filter(|_| applied).or(model.stored);
                    member = model.member();
                }
                // A member never leaves with a commit in flight.
                Step::Leave if member.sent.is_none() => {
                    model.revoke(&mut member);
                    member = model.member();
                    let is_kept = |last: &i64| model.stored.is_some_and(|reserved| reserved > *last);
                    prop_assert!(model.delivered.last().is_none_or(is_kept));
                }
                Step::Send | Step::Leave => {}
            }
        }
    }
}

#[test]
fn initial_partition_count_is_optional_in_the_commit_metadata() {
    let plain = with_initial_partitions(metadata(10, 47), None);
    assert_eq!((plain.as_str(), initial_partitions(&plain)), ("aftercommit out=37", None));
    let counted = with_initial_partitions(plain, Some(6));
    assert_eq!(counted, "aftercommit out=37 partitions=6");
    assert_eq!((reserved(10, &counted), initial_partitions(&counted)), (Some(47), Some(6)));
}
