//! Messages that fail on a quiet source or have no route, and the messages that wait behind them.

use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Failure, Message, MessageId, RetryPolicy};
use aftercommit_inbox::dead_letters::{Bulk, DeadLetterFilter, Query, State, StoredFailures};
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::driver::dead_letters::Objection;
use aftercommit_inbox::driver::failures::{Blockage, Record, Scope};
use aftercommit_inbox::{Consumer, Outcome, Router, Running};
use aftercommit_model_store::Edit;
use test_support::suites::AnyStore;

use crate::database::{Database, Store};
use crate::harness::{Harness, Mode, billing_orders, eventually, message, stop};

on_each_database!(
    with_model [
        outage_on_a_quiet_source_ends_with_the_next_success,
        new_message_of_its_key_runs_after_a_provisional_dead_letter,
        later_message_does_not_overtake_those_stored_behind_a_provisional_dead_letter,
        restart_lets_no_message_overtake_those_stored_behind_a_provisional_dead_letter,
        dead_letter_that_a_retry_of_its_key_overtakes_stays_dead,
        bad_message_runs_once_more_and_stays_dead,
        provisional_dead_letter_blocks_its_key_until_it_is_resolved,
        deployment_with_the_route_runs_its_dead_letters_in_order,
        overtaken_or_rejected_dead_letters_stay_after_a_deployment,
        dead_letter_stays_if_a_deployment_has_changed_its_key,
        dead_letter_runs_before_its_backlog_after_blocking_is_turned_off,
    ],
    retry_that_an_operator_dead_letters_stays_dead,
    blocked_messages_are_counted_behind_their_blocker,
);

const DEAD: [(State, u64); 1] = [(State::Dead, 1)];
/// The uncounted first failure, and the two attempts of [`retry`].
const CALLS: usize = 3;

fn retry() -> RetryPolicy {
    RetryPolicy::new([Duration::from_millis(50)]).unwrap()
}

fn policies() -> [RetryPolicy; 3] {
    [retry(), retry().blocking_keys(), retry().blocking_dead_letters()]
}

async fn harness<S: Store>(database: &Database<S>, retry: RetryPolicy) -> Harness<'_, S> {
    let subscription = billing_orders().with_retry(retry);
    Harness::new(database, subscription.failures_in_database()).await
}

/// Starts an instance on which `a-1` fails this often, and waits until that is a dead letter.
async fn dead_letter<S: Store>(it: &Harness<'_, S>, mode: Mode, failures: usize) -> Running {
    it.recorder.fail("a-1", failures, Failure::transient);
    let running = it.start(it.consumer(mode).await.circuit_breaker()).await;
    it.send([message("a", 1)]).await;
    it.expect(0, &DEAD).await;
    assert_eq!(running.health().not_ready(), []);
    running
}

fn by_id(id: &str) -> Query {
    Query::new(DeadLetterFilter::new().message_id(id))
}

/// The history of a dead letter, without its successor.
async fn history<S: Store>(database: &Database<S>, id: &str) -> Vec<String> {
    let detail = StoredFailures::new(&database.store).unwrap().show(&by_id(id)).await.unwrap();
    let items = detail.into_iter().flat_map(|detail| detail.history).filter(|item| item.successor.is_none());
    let attempt = |number, is_provisional| format!("{number}{}", if is_provisional { "?" } else { "" });
    items
        .map(|item| item.action.unwrap_or_else(|| attempt(item.attempt.unwrap(), item.provisional)))
        .collect()
}

async fn outage_on_a_quiet_source_ends_with_the_next_success<S: Store>(database: &Database<S>) {
    for (retry, mode) in policies().into_iter().zip([Mode::Lease, Mode::Single, Mode::Batch]) {
        let it = harness(database, retry).await;
        let running = dead_letter(&it, mode, CALLS).await;
        assert_eq!(history(database, "a-1").await, ["1?", "2?"]);
        it.send([message("b", 1)]).await;
        it.expect(2, &[]).await;
        assert_eq!(it.recorder.succeeded(), ["b-1", "a-1"]);
        stop(running).await;
    }
}

async fn new_message_of_its_key_runs_after_a_provisional_dead_letter<S: Store>(database: &Database<S>) {
    for retry in policies() {
        let it = harness(database, retry).await;
        stop(dead_letter(&it, Mode::Single, CALLS).await).await;
        it.send([message("a", 2), message("a", 3)]).await;
        let running = it.start(it.consumer(Mode::Single).await.circuit_breaker()).await;
        it.expect(3, &[]).await;
        assert_eq!(it.recorder.order_of("a"), [1, 2, 3]);
        stop(running).await;
    }
}

async fn later_message_does_not_overtake_those_stored_behind_a_provisional_dead_letter<S: Store>(
    database: &Database<S>,
) {
    let it = harness(database, retry()).await;
    stop(dead_letter(&it, Mode::Single, CALLS).await).await;
    it.send((2..30).map(|number| message("a", number))).await;
    // The rows outlast the review, which finds that none of them waits for traffic any more.
    let slow = it.consumer(Mode::Batch).await.circuit_breaker().rate_limit(1, Duration::from_millis(70));
    let running = it.start(slow).await;
    eventually(async || it.recorder.order_of("a").len() >= 15, true).await;
    it.send([message("a", 30)]).await;
    it.expect(30, &[]).await;
    assert_eq!(it.recorder.order_of("a"), Vec::from_iter(1..=30));
    stop(running).await;
}

async fn restart_lets_no_message_overtake_those_stored_behind_a_provisional_dead_letter<S: Store>(
    database: &Database<S>,
) {
    let it = harness(database, retry()).await;
    stop(dead_letter(&it, Mode::Single, CALLS).await).await;
    it.send((2..30).map(|number| message("a", number))).await;
    let slow =
        async || it.consumer(Mode::Batch).await.circuit_breaker().rate_limit(1, Duration::from_millis(70));
    let running = it.start(slow().await).await;
    eventually(async || it.recorder.order_of("a").len() >= 15, true).await;
    stop(running).await;
    it.send([message("a", 30)]).await;
    let running = it.start(slow().await).await;
    it.expect(30, &[]).await;
    assert_eq!(it.recorder.order_of("a"), Vec::from_iter(1..=30));
    stop(running).await;
}

async fn dead_letter_that_a_retry_of_its_key_overtakes_stays_dead<S: Store>(database: &Database<S>) {
    let it = harness(database, retry()).await;
    it.recorder.fail("a-1", CALLS, Failure::transient);
    it.recorder.fail("a-2", 1, |reason| Failure::transient(reason).retry_after(Duration::from_hours(1)));
    it.send([message("a", 1), message("a", 2)]).await;
    let running = it.start(it.consumer(Mode::Single).await.circuit_breaker()).await;
    it.expect(0, &[(State::Retrying, 1), (State::Dead, 1)]).await;
    it.make_due().await;
    it.expect(1, &DEAD).await;
    let store = database.store.failure_store();
    let scope = Scope::of(&it.subscription);
    eventually(async || store.triggers(&scope).await.unwrap(), vec![]).await;
    it.expect(1, &DEAD).await;
    assert_eq!(it.recorder.succeeded(), ["a-2"]);
    stop(running).await;
}

async fn bad_message_runs_once_more_and_stays_dead<S: Store>(database: &Database<S>) {
    let it = harness(database, retry().blocking_keys()).await;
    let running = dead_letter(&it, Mode::Single, CALLS + 1).await;
    it.send([message("b", 1)]).await;
    eventually(
        async || history(database, "a-1").await,
        ["1?", "2?", "replayed", "2"].map(String::from).into(),
    )
    .await;
    it.send([message("a", 2)]).await;
    it.expect(2, &DEAD).await;
    assert_eq!(it.recorder.succeeded(), ["b-1", "a-2"]);
    stop(running).await;
}

async fn provisional_dead_letter_blocks_its_key_until_it_is_resolved<S: Store>(database: &Database<S>) {
    for is_deleted_with_sql in [false, true] {
        let it = harness(database, retry().blocking_keys()).await;
        stop(dead_letter(&it, Mode::Single, CALLS).await).await;
        let failures = StoredFailures::new(&database.store).unwrap();
        let listed = failures.list_in_any_state(&Query::default()).await.unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|entry| entry.state)), [State::Dead]);

        let scope = Scope::of(&it.subscription);
        let record = Record::new(&scope, message("a", 2).into(), MessageId::new("a-2").ok());
        let mut session = database.store.open().await.unwrap();
        assert!(session.failures().append(&scope, &[record]).await.unwrap(), "the key is blocked");
        drop(session);

        if is_deleted_with_sql {
            database.store.edit(Edit::DeleteDeadLetters).await;
        } else {
            failures.run(&by_id("a-1"), &Bulk::discard(), |_, _, _| {}).await.unwrap();
        }
        let running = it.start(it.consumer(Mode::Single).await.circuit_breaker()).await;
        it.expect(1, &[]).await;
        assert_eq!(it.recorder.succeeded(), ["a-2"]);
        stop(running).await;
    }
}

async fn retry_that_an_operator_dead_letters_stays_dead<S: Store>(database: &Database<S>) {
    let it = harness(database, RetryPolicy::new([Duration::from_hours(1)]).unwrap().blocking_keys()).await;
    it.recorder.fail("a-1", 2, Failure::transient);
    let running = it.start(it.consumer(Mode::Single).await.circuit_breaker()).await;
    it.send([message("a", 1)]).await;
    it.expect(0, &[(State::Retrying, 1)]).await;
    let admin = database.store.failure_admin();
    let store = database.store.failure_store();
    let scope = Scope::of(&it.subscription);
    let triggers = async || store.triggers(&scope).await.unwrap().len();
    eventually(
        async || {
            database.store.edit(Edit::AgeDueTimes(Duration::from_secs(1))).await;
            triggers().await
        },
        1,
    )
    .await;
    stop(running).await;
    let row = store.unfinished(&scope, 1).await.unwrap()[0].id;
    assert_eq!(admin.dead_letter(&[row]).await.unwrap(), [row]);
    assert_eq!(triggers().await, 0);
}

fn refund(key: &str, number: u64) -> Message {
    message(key, number).with_type("refund").with_schema_version(2)
}

fn order(key: &str, number: u64) -> Message {
    message(key, number).with_type("order")
}

async fn routing<S: Store>(it: &Harness<'_, S>, refund_version: u32) -> Consumer<AnyStore> {
    let router =
        Router::new().on_type("order", it.recorder.clone()).on("refund", refund_version, it.recorder.clone());
    bare(Consumer::new(it.any_store().await, router))
}

async fn deploy<S: Store>(it: &Harness<'_, S>, refund_version: u32) -> Running {
    it.start(routing(it, refund_version).await).await
}

async fn deployment_with_the_route_runs_its_dead_letters_in_order<S: Store>(database: &Database<S>) {
    let blocking = [(retry().blocking_keys(), [(State::Dead, 3)].as_slice())];
    let ordered = [(retry().blocking_dead_letters(), [(State::Dead, 2), (State::Waiting, 1)].as_slice())];
    for (retry, rows) in blocking.into_iter().chain(ordered) {
        let is_ordered = retry.dead_letters_block();
        let it = harness(database, retry).await;
        let old = deploy(&it, 1).await;
        it.send([refund("a", 1), if is_ordered { order("a", 2) } else { refund("a", 2) }, refund("b", 1)])
            .await;
        it.expect(0, rows).await;
        let new = deploy(&it, 2).await;
        it.expect(3, &[]).await;
        assert_eq!((it.recorder.order_of("a"), it.recorder.succeeded().len()), (vec![1, 2], 3));
        assert_eq!(old.counts().get(Outcome::DeadLettered), rows[0].1, "none was taken back");
        stop(old).await;
        stop(new).await;
    }
}

async fn overtaken_or_rejected_dead_letters_stay_after_a_deployment<S: Store>(database: &Database<S>) {
    // Where keys do not block, nothing shows that `c-1` was not overtaken.
    for (retry, applied) in
        [(retry().blocking_keys(), ["a-2", "c-1", "d-1"].as_slice()), (retry(), &["a-2", "d-1"])]
    {
        let it = harness(database, retry).await;
        it.recorder.fail("b-1", 1, Failure::poison);
        let old = deploy(&it, 1).await;
        let mut keyless = refund("d", 1);
        keyless.key = None;
        it.send([refund("a", 1), order("a", 2), order("b", 1), refund("c", 1), keyless]).await;
        it.expect(1, &[(State::Dead, 4)]).await;
        stop(old).await;
        let new = deploy(&it, 2).await;
        it.expect(applied.len(), &[(State::Dead, 5 - applied.len() as u64)]).await;
        let store = database.store.failure_store();
        assert_eq!(store.triggers(&Scope::of(&it.subscription)).await.unwrap(), []);
        let mut succeeded = it.recorder.succeeded();
        succeeded.sort();
        assert_eq!(succeeded, applied);
        stop(new).await;
    }
}

async fn dead_letter_runs_before_its_backlog_after_blocking_is_turned_off<S: Store>(database: &Database<S>) {
    let mut it = harness(database, retry().blocking_dead_letters()).await;
    let old = deploy(&it, 1).await;
    it.send([refund("a", 1), order("a", 2), order("a", 3)]).await;
    it.expect(0, &[(State::Dead, 1), (State::Waiting, 2)]).await;
    // A backlog that is due would run at the start, and the dead letter would be kept as overtaken.
    let store = database.store.failure_store();
    let scope = Scope::of(&it.subscription);
    let next_due = async || store.pending(&scope).await.unwrap().next_due;
    eventually(async || next_due().await.is_some_and(|due| due > Duration::from_mins(1)), true).await;
    stop(old).await;
    it.subscription.retry = retry();
    let new = deploy(&it, 2).await;
    it.expect(3, &[]).await;
    assert_eq!(it.recorder.order_of("a"), [1, 2, 3]);
    stop(new).await;
}

async fn dead_letter_stays_if_a_deployment_has_changed_its_key<S: Store>(database: &Database<S>) {
    let change_key_a = |message: &Message| message.key.as_ref().filter(|key| *key == "a").map(|_| "changed");
    for is_rolled_back in [false, true] {
        let it = harness(database, retry().blocking_keys()).await;
        let store = database.store.failure_store();
        let scope = Scope::of(&it.subscription);
        let first = deploy(&it, 1).await;
        it.send([refund("a", 1), refund("b", 1)]).await;
        it.expect(0, &[(State::Dead, 2)]).await;
        let triggers = store.triggers(&scope).await.unwrap();
        let pending = async || store.pending_replays(&scope, &triggers, 0, 9).await.unwrap();
        stop(first).await;

        let second = it.start(routing(&it, 1).await.key_from(change_key_a)).await;
        it.send([order("a", 2)]).await;
        it.expect(1, &[(State::Dead, 2)]).await;
        if is_rolled_back {
            eventually(async || pending().await.len(), 1).await;
        }
        stop(second).await;

        let with_route = routing(&it, 2).await;
        let third =
            it.start(if is_rolled_back { with_route } else { with_route.key_from(change_key_a) }).await;
        eventually(async || pending().await.len(), 0).await;
        it.expect(2, &DEAD).await;
        assert_eq!(it.recorder.succeeded(), ["a-2", "b-1"]);
        let kept = database.store.failure_admin().overtaken(&by_id("a-1"), 9).await.unwrap();
        assert_eq!(Vec::from_iter(kept.into_values()), [Objection::MaybeOvertaken]);
        stop(third).await;
        let failures = StoredFailures::new(&database.store).unwrap();
        failures.run(&by_id("a-1"), &Bulk::discard(), |_, _, _| {}).await.unwrap();
    }
}

async fn blocked_messages_are_counted_behind_their_blocker<S: Store>(database: &Database<S>) {
    let late = RetryPolicy::new([Duration::from_hours(1)]).unwrap();
    let cases = [
        (late.clone().blocking_dead_letters(), (4, 2, "a-1", 3, true), "dlq show --position"),
        (late.blocking_keys(), (1, 1, "b-1", 1, false), "dlq replay --state retrying --position"),
    ];
    for (retry, expected, command) in cases {
        let it = harness(database, retry).await;
        it.recorder.fail("b-1", 1, Failure::transient);
        let running = deploy(&it, 1).await;
        it.send([refund("a", 1), order("a", 2), order("a", 3), order("a", 4), order("b", 1), order("b", 2)])
            .await;
        let store = database.store.failure_store();
        let scope = Scope::of(&it.subscription);
        let summary = |Blockage { messages, keys, blocker, .. }| {
            (messages, keys, blocker.message_id.unwrap(), blocker.messages, blocker.is_dead)
        };
        let (messages, keys, id, behind, is_dead) = expected;
        let expected = Some((messages, keys, id.to_owned(), behind, is_dead));
        eventually(async || store.blockage(&scope).await.unwrap().map(summary), expected.clone()).await;
        let control = database.store.consumer_control();
        let blocked = control.backlogs().await.unwrap().blocked.unwrap().remove(0);
        assert_eq!(blocked.blocker.command(), format!("{command} {}", blocked.blocker.position));
        assert_eq!(Some(summary(blocked)), expected);
        stop(running).await;
    }
}
