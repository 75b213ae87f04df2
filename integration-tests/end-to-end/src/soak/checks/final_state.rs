//! Pure checks of the services' final state.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{in_order, once};

#[derive(Clone, Debug)]
pub(crate) struct FinalState {
    /// The committed orders: number and recorded answer.
    pub(crate) orders: Vec<(usize, Option<bool>)>,
    /// What the inventory service decided, in the order in which it was written.
    pub(crate) decisions: Vec<Decided>,
    /// The answers that the order service received.
    pub(crate) answers: Vec<(usize, bool)>,
    pub(crate) outboxes: [Outbox; 2],
    /// Whether a customer's events have to be decided in their sequence.
    pub(crate) keeps_order: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Decided {
    pub(crate) order: usize,
    pub(crate) customer: usize,
    pub(crate) sequence: usize,
    pub(crate) is_reserved: bool,
}

/// The events of one service, and the other's inbox records.
#[derive(Clone, Debug)]
pub(crate) struct Outbox {
    pub(crate) name: &'static str,
    /// In the order in which they were marked as published.
    pub(crate) events: Vec<Sent>,
    /// The ids in the other service's inbox.
    pub(crate) handled: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) id: String,
    pub(crate) status: String,
    /// The aggregate and sequence number, if any.
    pub(crate) position: Option<(String, usize)>,
}

impl FinalState {
    /// All violations, one message each.
    pub(crate) fn findings(&self) -> Vec<String> {
        let orders: Vec<_> = self.orders.iter().map(|(number, _)| *number).collect();
        let wanted: BTreeSet<_> = orders.iter().copied().collect();
        let decided: Vec<_> = self.decisions.iter().map(|decided| decided.order).collect();
        let answered: Vec<_> = self.answers.iter().map(|(number, _)| *number).collect();
        let mut findings = Vec::new();
        for (what, numbers) in [("orders", &orders), ("decisions", &decided), ("answers", &answered)] {
            findings.extend(once(&wanted, numbers).iter().map(|finding| format!("{what}: {finding}")));
        }
        findings.extend(self.contradictions());
        if self.keeps_order {
            let keyed = self.decisions.iter();
            let keyed = keyed.map(|decided| (decided.sequence, format!("customer {}", decided.customer)));
            findings.extend(in_order(keyed).iter().map(|finding| format!("decisions: {finding}")));
        }
        findings.extend(self.outboxes.iter().flat_map(Outbox::findings));
        findings
    }

    /// Orders whose answer differs from the decision.
    fn contradictions(&self) -> impl Iterator<Item = String> {
        let decided: BTreeMap<_, _> =
            self.decisions.iter().map(|decided| (decided.order, decided.is_reserved)).collect();
        let recorded = self.orders.iter().filter_map(|(number, recorded)| Some((*number, (*recorded)?)));
        let seen = recorded.chain(self.answers.iter().copied());
        let wrong =
            seen.filter(move |(number, seen)| decided.get(number).is_some_and(|decided| decided != seen));
        wrong.map(|(number, seen)| format!("order {number}: is_reserved is {seen}, contrary to the decision"))
    }
}

impl Outbox {
    fn findings(&self) -> Vec<String> {
        let name = self.name;
        let left = self.events.iter().filter(|event| event.status != "published");
        let mut findings: Vec<_> =
            left.map(|event| format!("{name}: event {} is {}", event.id, event.status)).collect();
        let keyed = self.events.iter().filter_map(|event| event.position.clone());
        let reordered = in_order(keyed.map(|(aggregate, sequence)| (sequence, aggregate)));
        findings.extend(reordered.iter().map(|finding| format!("{name}: {finding}")));
        let sent: BTreeSet<_> = self.events.iter().map(|event| event.id.clone()).collect();
        let missing = sent.difference(&self.handled);
        findings.extend(missing.map(|id| format!("{name}: event {id} is not in the other's inbox")));
        let extra = self.handled.difference(&sent);
        findings.extend(extra.map(|id| format!("{name}: the other's inbox has {id}, which was never sent")));
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outbox(name: &'static str, ids: [&str; 3], aggregate: Option<&str>) -> Outbox {
        let sent = |(number, id): (usize, &str)| Sent {
            id: id.to_owned(),
            status: "published".to_owned(),
            position: aggregate.map(|aggregate| (aggregate.to_owned(), number + 1)),
        };
        let handled = ids.map(str::to_owned).into();
        Outbox { name, events: ids.into_iter().enumerate().map(sent).collect(), handled }
    }

    /// Three orders of one customer, the last one rejected; then something is changed.
    fn check(change: impl FnOnce(&mut FinalState)) -> Vec<String> {
        let decided = |order| Decided { order, customer: 7, sequence: order + 1, is_reserved: order != 2 };
        let mut final_state = FinalState {
            orders: vec![(0, Some(true)), (1, Some(true)), (2, Some(false))],
            decisions: (0..3).map(decided).collect(),
            answers: vec![(0, true), (2, false), (1, true)],
            outboxes: [
                outbox("orders outbox", ["a", "b", "c"], Some("7")),
                outbox("inventory outbox", ["x", "y", "z"], None),
            ],
            keeps_order: true,
        };
        change(&mut final_state);
        final_state.findings()
    }

    #[test]
    fn consistent_state_has_no_findings() {
        assert_eq!(check(|_| ()), [""; 0]);
    }

    #[test]
    fn lost_decisions_and_answers_are_detected() {
        assert_eq!(check(|final_state| final_state.decisions.truncate(2)), ["decisions: message 2 is lost"]);
        assert_eq!(check(|final_state| final_state.answers.truncate(2)), ["answers: message 1 is lost"]);
    }

    #[test]
    fn duplicate_rows_are_detected() {
        assert_eq!(
            check(|final_state| final_state.orders.push((1, None))),
            ["orders: message 1 has several effects"]
        );
        assert_eq!(
            check(|final_state| final_state.answers.push((1, true))),
            ["answers: message 1 has several effects"]
        );
        let duplicated = check(|final_state| final_state.decisions.push(final_state.decisions[2].clone()));
        assert_eq!(duplicated[0], "decisions: message 2 has several effects");
    }

    #[test]
    fn answer_to_a_rolled_back_order_is_detected() {
        let found = check(|final_state| final_state.answers.push((1_000_000_003, true)));
        assert_eq!(found, ["answers: message 1000000003 has an effect and should have none"]);
    }

    #[test]
    fn wrong_answer_is_detected() {
        let found = check(|final_state| final_state.orders[2].1 = Some(true));
        assert_eq!(found, ["order 2: is_reserved is true, contrary to the decision"]);
    }

    #[test]
    fn reordering_is_detected_where_order_is_guaranteed() {
        let found = check(|final_state| final_state.decisions.swap(0, 1));
        assert_eq!(found, ["decisions: of customer 7 message 2 has its effect before message 1"]);
        let swap = |final_state: &mut FinalState| {
            final_state.decisions.swap(0, 1);
            final_state.keeps_order = false;
        };
        assert_eq!(check(swap), [""; 0]);
        let found = check(|final_state| final_state.outboxes[0].events.swap(1, 2));
        assert_eq!(found, ["orders outbox: of 7 message 3 has its effect before message 2"]);
    }

    #[test]
    fn unpublished_event_is_detected() {
        let found = check(|final_state| final_state.outboxes[1].events[0].status = "failed".to_owned());
        assert_eq!(found, ["inventory outbox: event x is failed"]);
    }

    #[test]
    fn mismatch_between_outbox_and_inbox_is_detected() {
        let found = check(|final_state| final_state.outboxes[0].handled.retain(|id| id != "b"));
        assert_eq!(found, ["orders outbox: event b is not in the other's inbox"]);
        let found = check(|final_state| final_state.outboxes[0].events.truncate(2));
        assert_eq!(found, ["orders outbox: the other's inbox has c, which was never sent"]);
    }
}
