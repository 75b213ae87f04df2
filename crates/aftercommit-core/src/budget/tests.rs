use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;

#[test]
fn message_larger_than_the_budget_is_delivered_alone() {
    let wakeups = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&wakeups);
    let budget = Budget::new(Some(10), move || _ = counter.fetch_add(1, Ordering::Relaxed));
    let [mut large, mut small] = [100, 1].map(|size| budget.buffer(Message::new(vec![7; size])));
    assert!(large.admit() && large.admit() && !small.admit());
    assert_eq!(large.load().unwrap().body.as_deref(), Some(&[7; 100][..]));
    drop(large);
    assert_eq!(wakeups.load(Ordering::Relaxed), 1);
    assert!(small.admit());
}

#[test]
fn absent_and_empty_bodies_stay_distinct() {
    let budget = Budget::new(Some(2), || {});
    assert_eq!(budget.buffer(Message::default()).load().unwrap().body, None);
    assert_eq!(budget.buffer(Message::new("")).load().unwrap().body, Some(Bytes::new()));
}

proptest! {
    /// Each step receives a body of that size, or settles the oldest delivery.
    #[test]
    fn memory_stays_bounded_and_every_body_is_intact(steps in prop::collection::vec(prop::option::of(0..800_usize), 0..60)) {
        let budget = Budget::new(Some(2000), || {});
        let mut waiting = VecDeque::new();
        let mut delivered = VecDeque::new();
        for (number, step) in (0_u8..).zip(steps) {
            match step {
                Some(size) => waiting.push_back((budget.buffer(Message::new(vec![number; size])), vec![number; size])),
                None => drop(delivered.pop_front()),
            }
            while let Some((mut buffered, sent)) = waiting.pop_front_if(|(buffered, _)| buffered.admit()) {
                let message = buffered.load().unwrap();
                prop_assert_eq!(message.body.as_deref(), Some(&sent[..]));
                delivered.push_back(buffered);
            }
            let in_memory = waiting.iter().filter(|(buffered, _)| !matches!(buffered.body, Some(Stored(Place::File(_)))));
            prop_assert!(in_memory.map(|(buffered, _)| buffered.size()).sum::<usize>() <= 1000);
            prop_assert!(delivered.iter().map(Buffered::size).sum::<usize>() < 1000 + 800);
            prop_assert!(waiting.is_empty() || !delivered.is_empty(), "no progress");
        }
        drop((waiting, delivered));
        prop_assert_eq!((budget.room(), budget.0.read_ahead.load(Ordering::Relaxed)), (1000, 0));
    }
}
