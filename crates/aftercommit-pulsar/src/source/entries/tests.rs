use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

fn member(entry: u64, index: u32) -> Member {
    Member { entry: EntryId { ledger: 7, entry }, index }
}

#[test]
fn unbatched_message_completes_its_entry() {
    let mut entries = Entries::default();
    assert!(entries.arrive(member(1, 0), 1));
    assert_eq!(entries.settle(member(1, 0)), Settling::Complete(1));
    assert!(entries.open.is_empty());
}

#[test]
fn entry_stays_open_until_all_members_have_arrived_and_are_settled() {
    let mut entries = Entries::default();
    assert!(entries.arrive(member(1, 0), 3));
    assert_eq!(entries.settle(member(1, 0)), Settling::Open);
    assert!(entries.arrive(member(1, 1), 3));
    assert_eq!(entries.settle(member(1, 1)), Settling::Open);
    assert_eq!(entries.settle(member(1, 2)), Settling::Unknown, "the member has not arrived");
    assert!(entries.arrive(member(1, 2), 3));
    assert_eq!(entries.settle(member(1, 2)), Settling::Complete(3));
}

#[test]
fn in_flight_and_settled_members_are_not_delivered_again() {
    let mut entries = Entries::default();
    assert!(entries.arrive(member(1, 0), 2));
    assert!(entries.arrive(member(1, 1), 2));
    assert_eq!(entries.settle(member(1, 0)), Settling::Open);
    assert!(!entries.arrive(member(1, 0), 2));
    assert!(!entries.arrive(member(1, 1), 2));
    assert_eq!(entries.settle(member(1, 0)), Settling::Unknown);
    assert_eq!(entries.settle(member(1, 1)), Settling::Complete(2));
}

#[derive(Clone, Debug)]
enum Step {
    Arrive(Member),
    Settle(Member),
}

/// An entry always has the same size, as at the broker.
const fn size(entry: u64) -> u32 {
    [1, 2, 5, 64, 65, 130][entry as usize % 6]
}

fn step() -> impl Strategy<Value = Step> {
    let member =
        (0u64..6).prop_flat_map(|entry| (0..size(entry)).prop_map(move |index| member(entry, index)));
    (any::<bool>(), member)
        .prop_map(|(arrives, member)| if arrives { Step::Arrive(member) } else { Step::Settle(member) })
}

/// A reference model: the arrived and settled members of each entry, dropped once all are settled.
#[derive(Default)]
struct Model(BTreeMap<EntryId, (BTreeSet<u32>, BTreeSet<u32>)>);

impl Model {
    fn arrive(&mut self, member: Member) -> bool {
        self.0.entry(member.entry).or_default().0.insert(member.index)
    }

    fn settle(&mut self, member: Member) -> Settling {
        let Some((arrived, settled)) = self.0.get_mut(&member.entry) else { return Settling::Unknown };
        if !arrived.contains(&member.index) || !settled.insert(member.index) {
            return Settling::Unknown;
        }
        let size = size(member.entry.entry);
        if (0..size).all(|index| settled.contains(&index)) {
            self.0.remove(&member.entry);
            return Settling::Complete(size);
        }
        Settling::Open
    }
}

proptest! {
    #[test]
    fn entries_match_the_model(steps in prop::collection::vec(step(), 0..800)) {
        let (mut entries, mut model) = (Entries::default(), Model::default());
        for step in steps {
            match step {
                Step::Arrive(member) => {
                    prop_assert_eq!(entries.arrive(member, size(member.entry.entry)), model.arrive(member));
                }
                Step::Settle(member) => prop_assert_eq!(entries.settle(member), model.settle(member)),
            }
            prop_assert_eq!(entries.open.len(), model.0.len());
        }
    }

    #[test]
    fn last_settled_member_completes_the_entry_in_any_order(
        order in Just((0..130u32).collect::<Vec<_>>()).prop_shuffle()
    ) {
        let mut entries = Entries::default();
        for index in 0..130 {
            prop_assert!(entries.arrive(member(1, index), 130));
        }
        let (last, others) = order.split_last().unwrap();
        for index in others {
            prop_assert_eq!(entries.settle(member(1, *index)), Settling::Open);
        }
        prop_assert_eq!(entries.settle(member(1, *last)), Settling::Complete(130));
    }
}
