//! The operator's calls for stored failures.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::driver::identity::position;
use aftercommit_core::{Broker as _, Failure, FailureClass, Message, MessageId, RetryPolicy, Subscription};
use aftercommit_inbox::dead_letters::State::{Dead, Retrying, Waiting};
use aftercommit_inbox::dead_letters::{
    Bulk, DeadLetter, DeadLetterFilter, DeadLetters, IfHandled, Outcome, Query, StoredFailures,
};
use aftercommit_inbox::driver::dead_letters::{Cursor, Detail, End, Objection, Summary};
use aftercommit_inbox::driver::failures::{Record, Scope, cause};
use aftercommit_inbox::driver::retention::Prune;
use aftercommit_model_store::Edit;
use futures_util::TryStreamExt as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use time::OffsetDateTime;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::database::{Database, HOUR, Store, billing};
use crate::harness::{Harness, Mode, billing_orders, eventually, message, stop};

on_each_database!(
    with_model [
        pages_have_exactly_the_matches_of_any_filter,
        search_is_complete_when_every_error_differs,
        simultaneous_replays_have_one_effect_and_keep_the_order,
        bulk_run_skips_messages_dead_lettered_after_its_start,
        counted_selection_excludes_a_message_that_fails_later,
        replay_keeps_handled_and_possibly_pruned_messages,
        bulk_run_obeys_its_limit_rate_and_stop_request,
        discard_unblocks_the_key_and_removes_leases_and_attempts,
        retry_can_run_now_and_a_waiting_message_can_be_discarded,
        import_is_idempotent_lossless_and_replayed_first,
        inbox_keeps_the_error_of_a_broker_dead_letter_until_its_discard,
    ],
);

fn orders() -> Subscription {
    billing_orders().with_retry(RetryPolicy::new([HOUR]).unwrap().blocking_keys())
}

fn failures<S: Store>(database: &Database<S>) -> StoredFailures {
    StoredFailures::new(&database.store).unwrap()
}

async fn run<S: Store>(database: &Database<S>, query: &Query, bulk: Bulk) -> Summary {
    failures(database).run(query, &bulk, |_, _, _| {}).await.unwrap()
}

/// Nothing shows whether an imported dead letter was overtaken.
fn forced_replay() -> Bulk {
    Bulk::replay().force_overtaken(true)
}

fn with_id(id: &str) -> Query {
    Query::new(DeadLetterFilter::new().message_id(id))
}

fn id_of(dead_letter: &DeadLetter) -> String {
    dead_letter.message_id.as_ref().unwrap().to_string()
}

/// Stores dead letters of `billing` without running a consumer.
async fn fill<S: Store>(database: &Database<S>, messages: impl Iterator<Item = Message>) {
    let dead_letters = messages.map(|message| {
        let mut dead_letter = DeadLetter::of(&message);
        (dead_letter.error, dead_letter.last_failed_at) =
            (message.trace_id.clone(), Some(OffsetDateTime::now_utc()));
        (message, dead_letter)
    });
    store(database, &orders(), dead_letters).await;
}

async fn store<S: Store>(
    database: &Database<S>,
    subscription: &Subscription,
    dead_letters: impl Iterator<Item = (Message, DeadLetter)>,
) {
    let scope = Scope::of(subscription);
    let rows = Vec::from_iter(dead_letters.map(|(message, dead_letter)| {
        (Record::new(&scope, Arc::new(message), dead_letter.message_id.clone()), dead_letter)
    }));
    database.store.failure_admin().import(&scope, &rows).await.unwrap();
}

async fn pages_have_exactly_the_matches_of_any_filter<S: Store>(database: &Database<S>) {
    const SCOPES: [(&str, &str); 3] =
        [("billing", "orders"), ("billing", "refunds"), ("billing-eu", "orders")];
    const CLASSES: [FailureClass; 2] = [FailureClass::Poison, FailureClass::Transient];
    const TYPES: [&str; 2] = ["order", "it's {failures}"];
    const TEXTS: [&str; 7] = ["ORDER 1", "timed out", "7", "% o", "Ü", "none", "\0"];
    const CAUSES: [&str; 4] = ["Order # is missing", "Order # is", "Über #% of calls timed out", ""];
    let keys = [Vec::new(), vec![0, 255], vec![b'k'; 3000], vec![b'k'; 3001]];
    let mut random = StdRng::seed_from_u64(1);
    let mut below = |end: usize| random.random_range(0..end);
    let (now, mut all) = (OffsetDateTime::now_utc(), Vec::new());
    for (consumer, source) in SCOPES {
        let dead_letters = Vec::from_iter((0..70).map(|n| {
            let mut message = Message::new("").with_id(format!("m-{n}"));
            message.key = keys.get(below(5)).cloned().map(Into::into);
            message.event_type = TYPES.get(below(3)).map(|name| (*name).to_owned());
            let mut dead_letter = DeadLetter::of(&message);
            dead_letter.error = [format!("Order {n} is missing"), format!("Über {n}% of calls timed out")]
                .get(below(3))
                .cloned();
            dead_letter.class = Some(CLASSES[below(2)]);
            dead_letter.last_failed_at = Some(now - HOUR * [1, 3, 5][below(3)]);
            (message, dead_letter)
        }));
        all.extend(dead_letters.iter().map(|(_, dead_letter)| (consumer, source, dead_letter.clone())));
        store(database, &Subscription::new(consumer, source).unwrap().unordered(), dead_letters.into_iter())
            .await;
    }
    all.sort_by_key(|(.., dead_letter)| dead_letter.last_failed_at);
    for _ in 0..80 {
        let mut query = Query::new(DeadLetterFilter::new().limit([3, 20, usize::MAX][below(3)]));
        query.consumer = SCOPES.get(below(8)).map(|scope| scope.0.to_owned());
        query.source = SCOPES.get(below(12)).map(|scope| scope.1.to_owned());
        query.class = CLASSES.get(below(6)).copied();
        query.event_type = TYPES.get(below(8)).map(|name| (*name).to_owned());
        query.error = TEXTS.get(below(14)).map(|text| (*text).to_owned());
        query.cause = CAUSES.get(below(12)).map(|cause| (*cause).to_owned());
        query.key = keys.get(below(16)).cloned();
        query.message_id = (below(10) == 0).then(|| "m-7".to_owned());
        (query.older_than, query.newer_than) =
            ((below(4) == 0).then_some(2 * HOUR), (below(4) == 0).then_some(4 * HOUR));
        let expected = all.iter().filter(|(consumer, source, dead_letter)| {
            let is =
                |wanted: &Option<String>, found: Option<&str>| wanted.is_none() || wanted.as_deref() == found;
            let (age, error) =
                (now - dead_letter.last_failed_at.unwrap(), dead_letter.error.clone().unwrap_or_default());
            is(&query.consumer, Some(consumer))
                && is(&query.source, Some(source))
                && is(&query.event_type, dead_letter.event_type.as_deref())
                && is(&query.message_id, Some(&id_of(dead_letter)))
                && is(&query.cause, Some(&cause(&error)))
                && (query.class.is_none() || query.class == dead_letter.class)
                && (query.key.is_none() || query.key == dead_letter.key)
                && query
                    .error
                    .as_ref()
                    .is_none_or(|text| error.to_ascii_lowercase().contains(&text.to_ascii_lowercase()))
                && query.older_than.is_none_or(|min| age > min)
                && query.newer_than.is_none_or(|max| age < max)
        });
        let expected = Vec::from_iter(expected.map(|(.., dead_letter)| id_of(dead_letter)));
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let page = failures(database).list(&query, after).await.unwrap();
            found.extend(page.letters.iter().map(|entry| id_of(&entry.letter)));
            let Some(next) = page.next else { break };
            after = Some(Cursor::parse(&next.to_string()).unwrap());
        }
        assert_eq!(found, expected, "{query:?}");
        assert_eq!(failures(database).stats(&query).await.unwrap().total, expected.len() as u64, "{query:?}");
    }
    let by_cause =
        Query::new(DeadLetterFilter::new().error("Order # is missing").class(CLASSES[0])).consumer("billing");
    let [cause] = &failures(database).stats(&by_cause).await.unwrap().causes[..] else {
        panic!("not one cause")
    };
    assert_eq!(failures(database).list(&by_cause, None).await.unwrap().letters.len() as u64, cause.count);
}

async fn search_is_complete_when_every_error_differs<S: Store>(database: &Database<S>) {
    let with_error = |n: u32| {
        let mut message = message("a", n.into());
        message.trace_id = char::from_u32(0x4e00 + n).map(String::from);
        message
    };
    fill(database, (0..5010).map(with_error)).await;
    let query = Query::new(DeadLetterFilter::new().error(with_error(5009).trace_id.unwrap()));
    assert_eq!(id_of(&failures(database).show(&query).await.unwrap().unwrap().entry.letter), "a-5009");
    let first: Vec<Detail> = failures(database)
        .export(&Query::new(DeadLetterFilter::new().limit(1100)))
        .try_collect()
        .await
        .unwrap();
    assert!(first.iter().map(|detail| id_of(&detail.entry.letter)).eq((0..1100).map(|n| format!("a-{n}"))));
}

async fn simultaneous_replays_have_one_effect_and_keep_the_order<S: Store>(database: &Database<S>) {
    const KEYS: [&str; 3] = ["a", "b", "c"];
    for retry in [RetryPolicy::default(), RetryPolicy::default().blocking_dead_letters()] {
        let harness = Harness::new(database, orders().failures_in_database().with_retry(retry)).await;
        fill(database, (0..40).flat_map(|n| KEYS.map(|key| message(key, n)))).await;
        let running = harness.run(Mode::Single).await;
        // The rates give them batches of different sizes.
        let replay = async |rate| {
            run(database, &Query::default(), forced_replay().rate(NonZeroU32::new(rate).unwrap())).await
        };
        let (first, second) = tokio::join!(replay(130), replay(170));
        assert_eq!((first.replayed + second.replayed, first.left + second.left), (120, 0));
        harness.expect(120, &[]).await;
        assert_eq!(harness.recorder.succeeded().len(), 120);
        assert_eq!(KEYS.map(|key| harness.recorder.order_of(key)), KEYS.map(|_| Vec::from_iter(0..40)));
        stop(running).await;
    }
}

async fn bulk_run_skips_messages_dead_lettered_after_its_start<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders().failures_in_database()).await;
    harness.recorder.fail("a-0", 2, Failure::poison);
    harness.send([message("a", 0)]).await;
    let running = harness.run(Mode::Single).await;
    harness.expect(0, &[(Dead, 1)]).await;
    let admin = database.store.failure_admin();
    let all = Query::default();
    let slow_run = admin.matches(&all).await.unwrap().span.unwrap();
    assert_eq!(run(database, &all, Bulk::replay()).await.replayed, 1);
    harness.expect(0, &[(Dead, 1)]).await;
    assert!(admin.apply(Dead, slow_run, &[slow_run.first], &[]).await.unwrap().is_empty());
    let history = failures(database).show(&all).await.unwrap().unwrap().history;
    let history = Vec::from_iter(history.iter().map(|item| (item.attempt, item.action.as_deref())));
    assert_eq!(history, [(Some(1), None), (None, Some("replayed")), (Some(1), None)]);
    stop(running).await;
}

/// The later failure has a row between the counted ones, and is due before them.
async fn counted_selection_excludes_a_message_that_fails_later<S: Store>(database: &Database<S>) {
    fill(database, ["a", "b", "c"].map(|key| message(key, 0)).into_iter()).await;
    let fail = async |id, failed, due| {
        let [failed_after, due_after] = [failed, due].map(Duration::from_secs);
        database.store.edit(Edit::MarkRetrying { id, failed_after, due_after }).await;
    };
    fail("a-0", 0, 3600).await;
    fail("c-0", 0, 3600).await;
    let mut retries = Query::default().state(Retrying);
    retries.span = failures(database).select(&retries).await.unwrap().span;
    fail("b-0", 1, 30).await;
    assert_eq!(run(database, &retries, Bulk::discard()).await.discarded, 2);
    assert!(failures(database).show(&with_id("b-0").state(Retrying)).await.unwrap().is_some());
}

async fn replay_keeps_handled_and_possibly_pruned_messages<S: Store>(database: &Database<S>) {
    let now = OffsetDateTime::now_utc();
    let dead_letters = [("a", 0), ("a", 1), ("b", 0), ("b", 1)].map(|(key, number)| {
        let mut dead_letter = DeadLetter::of(&message(key, number));
        dead_letter.first_failed_at = (id_of(&dead_letter) == "b-0").then_some(now - 2 * HOUR);
        dead_letter.last_failed_at = Some(now);
        (message(key, number), dead_letter)
    });
    store(database, &orders(), dead_letters.into_iter()).await;
    database.insert_records("billing", ["pruned"]).await;
    database.pass(HOUR).await;
    Prune::new(billing(), now).run(&database.store, &CancellationToken::new(), |_| {}).await.unwrap();
    database.insert_records("billing", ["a-0"]).await;
    let (all, mut kept) = (Query::default(), Vec::new());
    let note = |_: &DeadLetter, outcome, _: &Summary| {
        kept.push(if let Outcome::Kept(objection) = outcome { Some(objection) } else { None })
    };
    failures(database).run(&all, &forced_replay(), note).await.unwrap();
    assert_eq!(kept, [Some(Objection::Applied), None, Some(Objection::Forgotten), Some(Objection::Blocked)]);
    let summary = run(database, &all, forced_replay().if_handled(IfHandled::Discard)).await;
    assert_eq!((summary.replayed, summary.discarded, summary.left), (0, 1, 2));
    assert_eq!(run(database, &all, forced_replay().if_handled(IfHandled::Replay)).await.replayed, 2);
}

async fn bulk_run_obeys_its_limit_rate_and_stop_request<S: Store>(database: &Database<S>) {
    fill(database, (0..9).map(|n| message("a", n))).await;
    let all = Query::default();
    let slow = forced_replay().rate(NonZeroU32::new(10).unwrap());
    assert_eq!(run(database, &all, Bulk::discard().dry_run(true)).await.discarded, 9);
    let began = Instant::now();
    let limited = run(database, &Query::new(DeadLetterFilter::new().limit(3)), slow.clone()).await;
    assert!(began.elapsed() >= Duration::from_millis(200));
    assert_eq!((limited.replayed, limited.end, limited.complete), (3, Some(End::Limit), false));
    let token = CancellationToken::new();
    let stopped =
        failures(database).run(&all, &slow.stop_on(token.clone()), |_, _, _| token.cancel()).await.unwrap();
    assert_eq!((stopped.replayed, stopped.end), (1, None));
    let stats = failures(database).stats(&all).await.unwrap();
    assert_eq!((stats.total, stats.backlogs[0].waiting), (5, 4));
    assert_eq!(run(database, &all.state(Waiting), Bulk::discard()).await.discarded, 4);
    let pending = database.store.failure_store().pending(&Scope::of(&orders())).await.unwrap();
    assert_eq!(pending.next_due, None, "no key row is left");
}

async fn discard_unblocks_the_key_and_removes_leases_and_attempts<S: Store>(database: &Database<S>) {
    let harness = Harness::new(
        database,
        orders().failures_in_database().with_retry(RetryPolicy::default().blocking_dead_letters()),
    )
    .await;
    harness.recorder.fail("a-0", 1, Failure::poison);
    harness.send((0..3).map(|n| message("a", n))).await;
    let running = harness.run(Mode::Lease).await;
    harness.expect(0, &[(Dead, 1), (Waiting, 2)]).await;
    assert_eq!(database.entries(|_| {}).await[0].leases, Some(1));
    assert_eq!(run(database, &with_id("a-0"), Bulk::discard()).await.discarded, 1);
    harness.expect(2, &[]).await;
    assert_eq!(database.entries(|filter| filter.id = Some("a-0".to_owned())).await, []);
    stop(running).await;
}

async fn retry_can_run_now_and_a_waiting_message_can_be_discarded<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders().failures_in_database()).await;
    harness.recorder.fail("a-0", 1, Failure::transient);
    harness.send((0..3).map(|n| message("a", n))).await;
    let running = harness.run(Mode::Single).await;
    harness.expect(0, &[(Retrying, 1), (Waiting, 2)]).await;
    assert_eq!(run(database, &Query::default(), Bulk::discard()).await.discarded, 0);
    assert_eq!(run(database, &with_id("a-1").state(Waiting), Bulk::discard()).await.discarded, 1);
    assert_eq!(run(database, &Query::default().state(Retrying), Bulk::replay()).await.replayed, 1);
    harness.expect(2, &[]).await;
    assert_eq!(harness.recorder.succeeded(), ["a-0", "a-2"]);
    stop(running).await;
}

fn at_broker<S: Store>(harness: &Harness<'_, S>) -> DeadLetters {
    DeadLetters::new(Arc::new(harness.broker.connect()), orders()).idle_timeout(Duration::from_millis(20))
}

async fn import_is_idempotent_lossless_and_replayed_first<S: Store>(database: &Database<S>) {
    let harness = Harness::new(database, orders().failures_in_database()).await;
    harness.broker.declare(&orders()).await.unwrap();
    harness.recorder.fail("a-2", 1, Failure::poison);
    harness.send([message("a", 2)]).await;
    let running = harness.run(Mode::Single).await;
    harness.expect(0, &[(Dead, 1)]).await;
    let binary = Message::new(vec![0, 255]).with_key(vec![254]);
    let dead_letters = [message("a", 0), message("a", 1), binary.clone(), binary].map(|mut message| {
        let mut diagnostics = Diagnostics::new(billing(), FailureClass::Invariant, "no order 7");
        (diagnostics.attempts, diagnostics.last_failed_at) = (4, Some(OffsetDateTime::now_utc()));
        diagnostics.message_id = message.resolved_id().map(|id| id.to_string());
        diagnostics.position_id = MessageId::new("position:1").ok();
        "orders.events".clone_into(&mut message.origin.destination);
        diagnostics.dead_letter(&message, harness.broker.dead_letter(&orders()))
    });
    let import = async || {
        failures(database)
            .import(&at_broker(&harness), &DeadLetterFilter::new(), &CancellationToken::new(), |_| {})
            .await
    };
    // The second time, it is as if the acknowledgements had been lost.
    for expected in [(4, 0), (0, 4)] {
        for dead_letter in dead_letters.clone() {
            harness.broker.publisher().await.unwrap().publish(dead_letter).await.unwrap();
        }
        if database.store.break_failure_table(true).await {
            import().await.unwrap_err();
            database.store.break_failure_table(false).await;
        }
        let totals = import().await.unwrap();
        assert_eq!((totals.imported, totals.duplicates), expected);
    }
    let exported: Vec<Detail> = failures(database).export(&Query::default()).try_collect().await.unwrap();
    let fields = ["body", "bodyForm", "key", "attempts", "failureClass", "lastError", "originalDestination"];
    assert_eq!(
        json!(fields.map(|name| json!(exported[2])[name].take())),
        json!(["AP8=", "base64", "/g==", 4, "invariant", "no order 7", "orders.events"])
    );
    assert_eq!(
        Vec::from_iter(exported[0].message.headers.iter().map(|(name, _)| name)),
        [position::HEADER, aftercommit_core::driver::origin::header::DESTINATION]
    );
    run(database, &Query::new(DeadLetterFilter::new().key("a")), forced_replay()).await;
    harness.expect(3, &[(Dead, 2)]).await;
    assert_eq!(harness.recorder.order_of("a"), [0, 1, 2]);
    stop(running).await;
}

async fn inbox_keeps_the_error_of_a_broker_dead_letter_until_its_discard<S: Store>(database: &Database<S>) {
    for mode in [Mode::Single, Mode::Lease] {
        let harness = Harness::new(database, orders()).await;
        harness.recorder.fail("a-0", 1, Failure::poison);
        harness.send([message("a", 0)]).await;
        let running = harness.run(mode).await;
        let entry = async || {
            database.entries(|_| {}).await.pop().map(|entry| (entry.is_dead_lettered(), entry.last_error))
        };
        eventually(entry, Some((true, Some("planned".to_owned())))).await;
        stop(running).await;
        let dead_letters = at_broker(&harness).inbox(database.other_store().await);
        dead_letters.run(&DeadLetterFilter::new(), &Bulk::discard(), |_, _, _| {}).await.unwrap();
        assert_eq!(entry().await, None, "{mode:?}");
    }
}
