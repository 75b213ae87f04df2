//! Groups a batch into runs of events that must be published in order.

use std::collections::HashMap;

use crate::order::{Order, Orders, Queued, publish_order};
use crate::store::Claimed;

/// Events to publish in order, as indices into the batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) events: Vec<usize>,
    /// Whether each event waits for the confirmation of the one before.
    pub(crate) one_by_one: bool,
}

/// Splits a batch, which is in insertion order, into runs, ordered by their first events.
pub(crate) fn runs(events: &[Claimed], orders: &Orders) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::with_capacity(events.len());
    let mut known = HashMap::new();
    for (index, event) in events.iter().enumerate() {
        let destination = event.destination.name.as_str();
        let aggregate = event.message.aggregate_id.as_deref();
        let order = if aggregate.is_some() { orders.of(destination) } else { Order::None };
        let new_run = || Run { events: vec![index], one_by_one: order == Order::Strict };
        if order == Order::None {
            runs.push(new_run());
            continue;
        }
        let run = *known.entry((aggregate, destination)).or_insert(runs.len());
        match runs.get_mut(run) {
            Some(run) => run.events.push(index),
            None => runs.push(new_run()),
        }
    }
    for run in runs.iter_mut().filter(|run| run.events.len() > 1) {
        let queued =
            run.events.iter().map(|&position| Queued { position, sequence: events[position].sequence });
        run.events = publish_order(queued.collect());
    }
    runs
}

/// Sorts a batch that is in insertion order, so that each aggregate's events have their publish order. The aggregates stay interleaved.
///
/// Returns each event's index, and a number that it shares with the events that must not be published without it.
#[must_use]
pub fn in_publish_order(events: &[Claimed], orders: &Orders) -> Vec<(usize, usize)> {
    let mut sorted = vec![(0, 0); events.len()];
    for (number, run) in runs(events, orders).into_iter().enumerate() {
        let mut places = run.events.clone();
        places.sort_unstable();
        for (place, index) in places.into_iter().zip(run.events) {
            sorted[place] = (index, number);
        }
    }
    sorted
}

#[cfg(test)]
mod tests {
    use aftercommit_core::{Destination, Message};

    use super::*;

    fn event(destination: &str, aggregate: &str, sequence: i64) -> Claimed {
        let mut message = Message::new("{}");
        message.aggregate_id = Some(aggregate.to_owned());
        let mut event =
            Claimed::new(format!("{aggregate}{sequence}"), Destination::new(destination), message);
        event.sequence = Some(sequence).filter(|sequence| *sequence > 0);
        event
    }

    #[test]
    fn publish_order_sorts_each_aggregate_and_keeps_them_interleaved() {
        let events = [event("orders", "K", 2), event("orders", "L", 1), event("orders", "K", 1)];
        assert_eq!(in_publish_order(&events, &Orders::default()), [(2, 0), (1, 1), (0, 0)]);
    }

    #[test]
    fn runs_group_events_by_aggregate_and_destination_in_sequence() {
        let events = [
            event("orders", "K", 2),
            event("orders", "L", 1),
            event("orders", "K", 1),
            event("billing", "K", 3),
            event("orders", "K", 0),
            event("metrics", "K", 4),
            event("metrics", "K", 5),
            event("orders", "K", 6),
            event("orders", "M", 0),
            event("orders", "M", 0),
        ];
        let orders = Orders::default().with("metrics", Order::None).with("billing", Order::Partition);
        let found: Vec<_> =
            runs(&events, &orders).into_iter().map(|run| (run.events, run.one_by_one)).collect();
        let expected = [
            (vec![2, 0, 4, 7], true),
            (vec![1], true),
            (vec![3], false),
            (vec![5], false),
            (vec![6], false),
            (vec![8, 9], true),
        ];
        assert_eq!(found, expected);
    }
}
