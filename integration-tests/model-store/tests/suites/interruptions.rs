//! Slow calls that overlap with a crash, a pause, an outage or another instance's work.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::driver::envelope::header;
use aftercommit_core::{
    Broker, ConsumerName, Destination, Failure, Message, MessageId, Outgoing, Redelivery, RetryPolicy,
    Subscription,
};
use aftercommit_inbox::dead_letters::{Bulk, DeadLetterFilter, Query, State, StoredFailures};
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::{Consumer, Handled, InboxStore as _, Outcome, handler_fn, sequenced};
use aftercommit_memory::MemoryBroker;
use aftercommit_memory::driver::Distribution;
use aftercommit_model_store::{Connection, Database, ModelStore, Reply};
use test_support::lease::on_lease;
use test_support::suites::{AnySession, AnyStore};
use tokio::time::sleep;

trials!(
    dead_letter_is_not_reported_if_its_row_is_gone,
    slow_message_has_its_last_start_alone,
    reported_outage_outlasts_another_success_of_its_batch,
    resumed_instance_does_not_take_over_its_own_lease,
    idle_consumer_reports_a_database_outage,
    named_delay_outlasts_a_deployment_that_turns_on_blocking,
    last_failing_message_ends_although_others_have_opened_the_breaker,
    claim_that_was_sent_ahead_ends_when_its_message_is_stored,
    attempt_is_stored_although_another_lane_has_blocked_its_stored_key,
    crashed_message_does_not_run_again_if_its_acknowledgement_is_lost,
    key_keeps_its_order_while_another_instance_handles_its_rows,
);

pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn subscription() -> Subscription {
    Subscription::new("billing", "orders").unwrap().unordered().failures_at_broker()
}

pub(crate) fn id_of(message: &Message) -> String {
    String::from_utf8_lossy(message.id.as_deref().unwrap()).into_owned()
}

pub(crate) async fn broker_with(subscription: &Subscription, ids: &[&str]) -> Arc<dyn Broker> {
    let broker = crate::new_broker();
    broker.declare(subscription).await.unwrap();
    publish(&*broker, ids).await;
    broker
}

pub(crate) async fn publish(broker: &dyn Broker, ids: &[&str]) {
    publish_messages(broker, Vec::from_iter(ids.iter().map(|&id| Message::new("").with_id(id.to_owned()))))
        .await;
}

pub(crate) async fn publish_messages(broker: &dyn Broker, messages: Vec<Message>) {
    let publisher = broker.publisher().await.unwrap();
    for message in messages {
        publisher
            .publish(Outgoing::new(Destination::new("").with_routing_key("orders"), message))
            .await
            .unwrap();
    }
}

async fn dead_letter_is_not_reported_if_its_row_is_gone(database: &Database, store: &ModelStore) {
    let subscription = subscription().failures_in_database();
    let broker = broker_with(&subscription, &["a"]).await;
    let is_retry = AtomicBool::new(false);
    let handler = handler_fn(move |_: &mut AnySession, _| {
        let is_retry = is_retry.swap(true, Ordering::Relaxed);
        Box::pin(async move {
            sleep(SECOND * 10).await;
            Err(if is_retry { Failure::poison("invalid") } else { Failure::transient("503") })
        })
    });
    let reported = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&reported);
    let consumer =
        bare(Consumer::new(AnyStore::full(database.connect(4)), handler)).on_dead_letter(move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
        });
    let running = consumer.start(broker, subscription).await.unwrap();
    sleep(SECOND * 45).await;
    let retries = Query::default().state(State::Retrying);
    let summary =
        StoredFailures::new(store).unwrap().run(&retries, &Bulk::discard(), |_, _, _| {}).await.unwrap();
    sleep(SECOND * 10).await;
    let dead_letters = (reported.load(Ordering::Relaxed), running.counts().get(Outcome::DeadLettered));
    assert_eq!((summary.discarded, dead_letters), (1, (0, 0)));
}

async fn slow_message_has_its_last_start_alone(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["slow", "other"]).await;
    let mut source = broker.source(&subscription()).await.unwrap();
    for delivery in source.recv(2).await.unwrap().into_vec() {
        delivery.release(Redelivery::Now).await.unwrap();
    }
    source.close().await.unwrap();
    let mut session = store.open().await.unwrap();
    for id in ["slow", "slow", "other"] {
        session
            .record_start(&ConsumerName::new("billing").unwrap(), &MessageId::new(id).unwrap())
            .await
            .unwrap();
    }
    let calls = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&calls);
    let handler = handler_fn(move |_: &mut AnySession, message| {
        let calls = Arc::clone(&recorded);
        Box::pin(async move {
            calls.lock().unwrap().push(format!("{} began", id_of(message)));
            sleep(SECOND * if id_of(message) == "slow" { 100 } else { 1 }).await;
            calls.lock().unwrap().push(format!("{} ended", id_of(message)));
            Ok(Handled::Applied)
        })
    });
    let consumer =
        bare(Consumer::new(AnyStore::full(database.connect(4)), handler)).deadline(Some(SECOND * 200));
    let _running = consumer.start(broker, subscription()).await.unwrap();
    sleep(SECOND * 101).await;
    assert_eq!(calls.lock().unwrap()[..2], ["slow began", "slow ended"]);
}

async fn reported_outage_outlasts_another_success_of_its_batch(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &["independent", "dependent"]).await;
    let handler = handler_fn(|_: &mut AnySession, message| {
        Box::pin(async move {
            if id_of(message) == "independent" {
                return Ok(Handled::Applied);
            }
            sleep(SECOND * 8).await;
            Err(Failure::infrastructure("the dependency is unavailable"))
        })
    });
    let consumer = bare(Consumer::new(AnyStore::full(database.connect(4)), handler)).lanes(1).max_batch(10);
    let running = consumer.start(broker, subscription()).await.unwrap();
    sleep(SECOND * 9).await;
    for second in 9..90 {
        assert!(!running.health().is_ready(), "after {second} s");
        sleep(SECOND).await;
    }
    assert_eq!(running.counts().get(Outcome::Applied), 1);
}

async fn resumed_instance_does_not_take_over_its_own_lease(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &["a"]).await;
    let calls = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&calls);
    let handler = on_lease(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        async {
            sleep(SECOND * 5).await;
            Ok(Handled::Applied)
        }
    });
    let running = bare(Consumer::leased(AnyStore::full(database.connect(4)), handler))
        .start(broker, subscription())
        .await
        .unwrap();
    sleep(SECOND).await;
    running.pause();
    database.set_available(false);
    // The lease expires, and the completion's reconnects back off, so the new run reaches the database first.
    sleep(SECOND * 200 + SECOND / 2).await;
    database.set_available(true);
    running.resume();
    sleep(SECOND * 60).await;
    assert_eq!((calls.load(Ordering::Relaxed), running.counts().get(Outcome::Applied)), (1, 1));
}

async fn idle_consumer_reports_a_database_outage(database: &Database, _: &ModelStore) {
    for subscription in [subscription(), subscription().failures_in_database()] {
        let handler = handler_fn(|_: &mut AnySession, _| Box::pin(async { Ok(Handled::Applied) }));
        let consumer = bare(Consumer::new(AnyStore::full(database.connect(4)), handler));
        let running = consumer.start(broker_with(&subscription, &[]).await, subscription).await.unwrap();
        for is_available in [false, true] {
            database.set_available(is_available);
            sleep(SECOND * 35).await;
            let is_reported = running.health().not_ready().iter().any(|issue| issue.part == "database");
            assert_eq!((is_reported, running.health().is_ready()), (!is_available, is_available));
        }
    }
}

async fn named_delay_outlasts_a_deployment_that_turns_on_blocking(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &["a"]).await;
    let calls = Arc::new(AtomicU32::new(0));
    let consumer = || {
        let calls = Arc::clone(&calls);
        let handler = handler_fn(move |_: &mut AnySession, _| {
            let is_first = calls.fetch_add(1, Ordering::Relaxed) == 0;
            let failure = Failure::transient("429").retry_after(SECOND * 350);
            Box::pin(async move { if is_first { Err(failure) } else { Ok(Handled::Applied) } })
        });
        bare(Consumer::new(AnyStore::full(database.connect(4)), handler)).key_from(|_| Some("key"))
    };
    let old = consumer().start(Arc::clone(&broker), subscription()).await.unwrap();
    sleep(SECOND * 10).await;
    old.until(async {}).await.unwrap();
    let blocking = subscription().with_retry(RetryPolicy::default().blocking_keys());
    let _new = consumer().start(broker, blocking).await.unwrap();
    sleep(SECOND * 335).await;
    assert_eq!(calls.load(Ordering::Relaxed), 1);
    sleep(SECOND * 10).await;
    assert_eq!(calls.load(Ordering::Relaxed), 2);
}

async fn last_failing_message_ends_although_others_have_opened_the_breaker(
    database: &Database,
    store: &ModelStore,
) {
    const OTHERS: [&str; 5] = ["a", "b", "c", "d", "e"];
    let retry = RetryPolicy::new([SECOND * 600]).unwrap();
    let subscription = subscription().failures_in_database().with_retry(retry);
    let broker = broker_with(&subscription, &["bad"]).await;
    let handler = handler_fn(|_: &mut AnySession, message| {
        let is_good = id_of(message).starts_with("good");
        Box::pin(async move { if is_good { Ok(Handled::Applied) } else { Err(Failure::transient("503")) } })
    });
    let consumer = bare(Consumer::new(AnyStore::full(database.connect(4)), handler)).circuit_breaker();
    let running = consumer.start(Arc::clone(&broker), subscription).await.unwrap();
    // It spends its first attempt, and a success confirms the next one in advance.
    for ids in [&["good-1"][..], &["good-2"], &OTHERS] {
        sleep(SECOND * 2).await;
        publish(&*broker, ids).await;
        sleep(SECOND * 20).await;
    }
    assert!(!running.health().is_ready());
    for id in OTHERS {
        let retry = Query::new(DeadLetterFilter::new().message_id(id)).state(State::Retrying);
        StoredFailures::new(store).unwrap().run(&retry, &Bulk::discard(), |_, _, _| {}).await.unwrap();
    }
    sleep(SECOND * 700).await;
    assert_eq!((running.counts().get(Outcome::DeadLettered), running.health().is_ready()), (1, true));
}

async fn claim_that_was_sent_ahead_ends_when_its_message_is_stored(database: &Database, _: &ModelStore) {
    let retry = RetryPolicy::new([SECOND, SECOND * 600]).unwrap();
    let subscription = subscription().failures_in_database().with_retry(retry);
    let broker = broker_with(&subscription, &["a1"]).await;
    let is_down = Arc::new(AtomicBool::new(true));
    let applied = Arc::new(Mutex::new(Vec::new()));
    let handler = handler_fn({
        let is_down = Arc::clone(&is_down);
        let applied = Arc::clone(&applied);
        move |_: &mut AnySession, message| {
            let is_down = is_down.load(Ordering::Relaxed);
            applied.lock().unwrap().extend((!is_down).then(|| id_of(message)));
            Box::pin(async move {
                sleep(SECOND / 10).await;
                if is_down { Err(Failure::transient("503")) } else { Ok(Handled::Applied) }
            })
        }
    });
    let consumer = bare(Consumer::new(AnyStore::full(database.connect(4)), handler))
        .key_from(|message| Some(id_of(message)[..1].to_owned()))
        .circuit_breaker()
        .lanes(1);
    let running = consumer.start(Arc::clone(&broker), subscription).await.unwrap();
    sleep(SECOND * 3).await;
    is_down.store(false, Ordering::Relaxed);
    // The commit of `b1` claims `a2`, which is then stored behind the provisional retry of `a1`.
    publish(&*broker, &["b1", "a2"]).await;
    database.set_interceptor(|statement| {
        let is_poll = statement.name == "polling stored messages";
        Reply { latency: SECOND * if is_poll { 4 } else { 0 }, loss: None }
    });
    sleep(SECOND).await;
    assert_eq!((database.stored_backlog(), database.open_transactions()), (2, 0));
    sleep(SECOND * 30).await;
    assert_eq!(*applied.lock().unwrap(), ["b1", "a1", "a2"]);
    assert_eq!([Outcome::Applied, Outcome::DeadLettered].map(|it| running.counts().get(it)), [3, 0]);
}

async fn attempt_is_stored_although_another_lane_has_blocked_its_stored_key(
    database: &Database,
    store: &ModelStore,
) {
    let retry = RetryPolicy::new([SECOND * 30]).unwrap().blocking_dead_letters();
    let subscription = subscription().failures_in_database().with_retry(retry);
    let broker = broker_with(&subscription, &[]).await;
    let publisher = broker.publisher().await.unwrap();
    // Early events are stored under their aggregate, but these run in two lanes.
    for sequence in 2..22 {
        let mut event = Message::new("").with_id(sequence.to_string()).with_key(sequence.to_string());
        event.aggregate_id = Some("order".to_owned());
        event.headers.set(header::SEQUENCE, sequence.to_string());
        publisher
            .publish(Outgoing::new(Destination::new("").with_routing_key("orders"), event))
            .await
            .unwrap();
    }
    // Varying latencies keep the lanes out of step.
    let statements = AtomicU32::new(0);
    database.set_interceptor(move |_| {
        let millis = statements.fetch_add(7, Ordering::Relaxed) % 23;
        Reply { latency: SECOND * millis / 1000, loss: None }
    });
    let attempts = Arc::new(Mutex::new(Vec::new()));
    let reported = Arc::clone(&attempts);
    let handler = handler_fn(|_: &mut Connection, _| Box::pin(async { Ok(Handled::Applied) }));
    let consumer =
        bare(Consumer::new(store.clone(), sequenced(store.clone(), &subscription.consumer, handler)))
            .lanes(2)
            .on_dead_letter(move |dead| reported.lock().unwrap().push(dead.attempts));
    let _running = consumer.start(broker, subscription).await.unwrap();
    sleep(SECOND * 600).await;
    assert_eq!(*attempts.lock().unwrap(), [2; 20]);
}

async fn crashed_message_does_not_run_again_if_its_acknowledgement_is_lost(
    database: &Database,
    store: &ModelStore,
) {
    let partitioned = Distribution::Partitioned(1);
    let broker: Arc<dyn Broker> = Arc::new(MemoryBroker::with_distribution(crate::settings(), partitioned));
    let subscription = subscription().with_retry(RetryPolicy::new([SECOND * 300]).unwrap().blocking_keys());
    broker.declare(&subscription).await.unwrap();
    publish(&*broker, &["held", "crashes"]).await;
    let mut source = broker.source(&subscription).await.unwrap();
    drop(source.recv(2).await.unwrap());
    source.close().await.unwrap();
    let mut session = store.open().await.unwrap();
    for _ in 0..subscription.retry.starts() {
        session.record_start(&subscription.consumer, &MessageId::new("crashes").unwrap()).await.unwrap();
    }
    let calls = Arc::new(Mutex::new(Vec::new()));
    // The retry of the first message keeps the partition's position from passing the second.
    for _ in 0..2 {
        let calls = Arc::clone(&calls);
        let handler = handler_fn(move |_: &mut AnySession, message| {
            calls.lock().unwrap().push(id_of(message));
            Box::pin(async { Err(Failure::transient("503").retry_after(SECOND * 300)) })
        });
        let consumer =
            bare(Consumer::new(AnyStore::full(database.connect(4)), handler)).key_from(|it| Some(id_of(it)));
        let running = consumer.start(Arc::clone(&broker), subscription.clone()).await.unwrap();
        sleep(SECOND * 10).await;
        running.until(async {}).await.unwrap();
    }
    assert_eq!(*calls.lock().unwrap(), ["held", "held"]);
}

/// Until an append commits, a key whose earlier rows have just been handled looks unblocked to the queries of other lanes.
async fn key_keeps_its_order_while_another_instance_handles_its_rows(database: &Database, _: &ModelStore) {
    const KEYS: u32 = 5;
    const MESSAGES: u32 = 1000;
    let broker: Arc<dyn Broker> =
        Arc::new(MemoryBroker::with_distribution(crate::settings(), Distribution::SingleActive));
    let retry = RetryPolicy::new([SECOND / 5; 10]).unwrap().blocking_keys();
    let subscription = subscription().failures_in_database().with_retry(retry);
    broker.declare(&subscription).await.unwrap();
    // A few slow statements let the standby instance lease a key, and finish its rows during an append.
    let statements = AtomicU32::new(0);
    database.set_interceptor(move |_| {
        let is_slow = statements.fetch_add(1, Ordering::Relaxed).is_multiple_of(37);
        let millis = if is_slow { 600 } else { 2 };
        Reply { latency: SECOND * millis / 1000, loss: None }
    });
    let calls = Arc::new(AtomicU32::new(0));
    let applied = Arc::new(Mutex::new(Vec::new()));
    let mut instances = Vec::new();
    for _ in 0..2 {
        let calls = Arc::clone(&calls);
        let applied = Arc::clone(&applied);
        let handler = handler_fn(move |_: &mut AnySession, message| {
            let fails = calls.fetch_add(1, Ordering::Relaxed).is_multiple_of(11);
            if !fails {
                applied.lock().unwrap().push(id_of(message).parse::<u32>().unwrap());
            }
            Box::pin(async move { if fails { Err(Failure::transient("503")) } else { Ok(Handled::Applied) } })
        });
        let consumer = bare(Consumer::new(AnyStore::full(database.connect(8)), handler)).lanes(4);
        instances.push(consumer.start(Arc::clone(&broker), subscription.clone()).await.unwrap());
    }
    let publisher = broker.publisher().await.unwrap();
    for number in 0..MESSAGES {
        let message = Message::new("").with_id(number.to_string()).with_key((number % KEYS).to_string());
        let orders = Destination::new("").with_routing_key("orders");
        publisher.publish(Outgoing::new(orders, message)).await.unwrap();
        sleep(SECOND / 20).await;
    }
    sleep(SECOND * 60).await;
    let applied = applied.lock().unwrap();
    for key in 0..KEYS {
        let of_key = Vec::from_iter(applied.iter().copied().filter(|number| number % KEYS == key));
        assert_eq!(of_key.windows(2).find(|pair| pair[0] > pair[1]), None);
        assert_eq!(of_key.len(), (MESSAGES / KEYS) as usize);
    }
}
