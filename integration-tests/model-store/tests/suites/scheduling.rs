//! When messages run: the circuit breaker's rule, claims that are held elsewhere, and resuming. The retry delays are the defaults.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{
    Broker, Destination, Failure, Message, MessageId, Outgoing, RetryPolicy, Subscription,
};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::{Consumer, Handled, InboxStore as _, Outcome, Router, Running, handler_fn};
use aftercommit_model_store::{Database, ModelStore};
use test_support::suites::{AnySession, AnyStore};
use tokio::time::{Instant, sleep};

trials!(
    single_key_resumes_within_ten_seconds_of_any_outage,
    ignored_and_rejected_messages_do_not_hide_an_outage,
    thousand_bad_messages_delay_a_good_one_by_seconds,
    mostly_bad_traffic_starves_no_good_message,
    instance_with_only_bad_messages_sees_the_successes_of_another,
    probe_without_a_result_is_followed_by_the_next,
    few_bad_messages_on_a_quiet_source_end_while_all_instances_stay_ready,
    messages_that_wait_for_traffic_count_towards_the_threshold,
    backoff_on_a_quiet_source_ends_when_traffic_returns,
    held_claims_delay_only_their_own_keys,
    slow_handler_does_not_delay_a_resume,
    shutdown_during_a_pause_has_its_whole_timeout,
);

const SECOND: Duration = Duration::from_secs(1);
/// Shorter than a slow call.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// A consumer with a circuit breaker. The start of a message's id decides its result.
struct Service {
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    running: Running,
    calls: Arc<AtomicU32>,
}

#[derive(Clone, Copy, Debug)]
struct Setup {
    is_stored: bool,
    blocks_keys: bool,
}

const STORED_IN_ORDER: Setup = Setup { is_stored: true, blocks_keys: true };
const AT_BROKER: Setup = Setup { is_stored: false, blocks_keys: false };
const SETUPS: [Setup; 4] = [
    STORED_IN_ORDER,
    Setup { is_stored: true, ..AT_BROKER },
    AT_BROKER,
    Setup { blocks_keys: true, ..AT_BROKER },
];

fn is(message: &Message, kind: &str) -> bool {
    message.id.as_ref().unwrap().starts_with(kind.as_bytes())
}

impl Service {
    async fn start(database: &Database, setup: Setup, outage: Duration) -> Self {
        let name = format!("c-{}-{}-{}", setup.is_stored, setup.blocks_keys, outage.as_secs());
        let retry =
            if setup.blocks_keys { RetryPolicy::default().blocking_keys() } else { RetryPolicy::default() };
        let subscription = Subscription::new(&name, &name).unwrap().with_binding(&name, "#");
        let subscription = subscription.unordered().failures_at_broker().with_retry(retry);
        let subscription = if setup.is_stored { subscription.failures_in_database() } else { subscription };
        let (broker, calls, outage_ends) =
            (crate::new_broker(), Arc::new(AtomicU32::new(0)), Instant::now() + outage);
        broker.declare(&subscription).await.unwrap();
        let counter = Arc::clone(&calls);
        let handler = handler_fn(move |_: &mut AnySession, message| {
            counter.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move {
                sleep(if is(message, "slow") { SECOND * 50 } else { SECOND / 100 }).await;
                if is(message, "rejected") {
                    Ok(Handled::Rejected)
                } else if is(message, "bad") || Instant::now() < outage_ends && !is(message, "ignored") {
                    Err(Failure::transient("503"))
                } else {
                    Ok(Handled::Applied)
                }
            })
        });
        let router = Router::new().on_type("order", handler).ignore_others();
        let consumer = bare(Consumer::new(AnyStore::full(database.connect(10)), router))
            .shutdown_timeout(SHUTDOWN_TIMEOUT)
            .circuit_breaker()
            .circuit_breaker_ignores(|message| is(message, "ignored"));
        let running = consumer.start(Arc::clone(&broker), subscription.clone()).await.unwrap();
        Self { broker, subscription, running, calls }
    }

    /// Without a `key`, each message has its own.
    async fn publish(&self, kind: &str, numbers: std::ops::Range<usize>, key: Option<&str>) {
        let publisher = self.broker.publisher().await.unwrap();
        for id in numbers.map(|number| format!("{kind}{number}")) {
            let message = Message::new("").with_key(key.unwrap_or(&id).to_owned()).with_id(id);
            let message = message.with_type(if kind == "unrouted" { kind } else { "order" });
            publisher
                .publish(Outgoing::new(Destination::new(&self.subscription.source), message))
                .await
                .unwrap();
        }
    }

    async fn applied_after(&self, seconds: u32) -> u64 {
        sleep(SECOND * seconds).await;
        self.running.counts().get(Outcome::Applied)
    }

    fn is_open(&self) -> bool {
        self.running
            .health()
            .not_ready()
            .iter()
            .any(|it| it.part == "circuit breaker" && it.reason.contains("503"))
    }
}

fn attempts(database: &Database) -> u32 {
    database.attempt_counters().iter().map(|entry| entry.failures).sum()
}

async fn single_key_resumes_within_ten_seconds_of_any_outage(database: &Database, _: &ModelStore) {
    for setup in SETUPS {
        for outage in [1, 400] {
            let service = Service::start(database, setup, SECOND * outage).await;
            service.publish("good", 0..20, Some("key")).await;
            assert_eq!(
                (service.applied_after(outage).await, service.is_open()),
                (0, outage > 1),
                "{setup:?}"
            );
            assert!(service.calls.load(Ordering::Relaxed) <= 20 + outage, "{setup:?}: one probe per second");
            assert_eq!((service.applied_after(10).await, service.is_open()), (20, false), "{setup:?}");
            assert_eq!(attempts(database), 0);
        }
    }
}

async fn ignored_and_rejected_messages_do_not_hide_an_outage(database: &Database, _: &ModelStore) {
    let service = Service::start(database, STORED_IN_ORDER, SECOND * 61).await;
    for number in 0..60 {
        for kind in ["good", "ignored", "unrouted", "rejected"] {
            service.publish(kind, number..number + 1, None).await;
        }
        sleep(SECOND).await;
    }
    assert!(service.is_open());
    assert_eq!((service.applied_after(11).await, attempts(database)), (180, 0));
}

async fn thousand_bad_messages_delay_a_good_one_by_seconds(database: &Database, _: &ModelStore) {
    // Blocked keys at the broker would fill the prefetch.
    for setup in &SETUPS[..3] {
        let service = Service::start(database, *setup, Duration::ZERO).await;
        service.publish("bad", 0..1000, None).await;
        service.publish("good", 0..1, None).await;
        assert_eq!(service.applied_after(5).await, 1, "{setup:?}");
        sleep(SECOND * 120).await;
        assert!(service.is_open(), "{setup:?}");
        service.publish("good", 1..2, None).await;
        assert_eq!(service.applied_after(10).await, 2, "{setup:?}");
    }
}

async fn mostly_bad_traffic_starves_no_good_message(database: &Database, _: &ModelStore) {
    let service = Service::start(database, STORED_IN_ORDER, Duration::ZERO).await;
    for number in 0..60 {
        service.publish("bad", number * 9..number * 9 + 9, None).await;
        service.publish("good", number..number + 1, None).await;
        assert_eq!((service.applied_after(1).await, service.is_open()), (number as u64 + 1, false));
    }
    assert!(attempts(database) >= 50 * 9, "the bad messages follow the retry policy");
}

async fn instance_with_only_bad_messages_sees_the_successes_of_another(database: &Database, _: &ModelStore) {
    let active = Service::start(database, AT_BROKER, Duration::ZERO).await;
    let standby = Service::start(database, AT_BROKER, Duration::ZERO).await;
    sleep(SECOND * 10).await;
    standby.publish("bad", 0..20, None).await;
    for number in 0..60 {
        active.publish("good", number..number + 1, None).await;
        assert_eq!((standby.applied_after(1).await, standby.is_open()), (0, false), "after {number} s");
    }
    assert_eq!(attempts(database), 20 * 2);
}

async fn probe_without_a_result_is_followed_by_the_next(database: &Database, store: &ModelStore) {
    let service = Service::start(database, AT_BROKER, SECOND * 30).await;
    service.publish("good", 0..60, None).await;
    sleep(SECOND * 25).await;
    let (mut other, consumer) = (store.open().await.unwrap(), &service.subscription.consumer);
    for id in (0..59).map(|number| MessageId::new(format!("good{number}")).unwrap()) {
        other.begin_and_claim(consumer, &[&id]).await.unwrap();
        other.prove_and_commit(consumer, &[&id]).await.unwrap();
    }
    assert_eq!((service.applied_after(15).await, service.is_open()), (1, false));
}

fn dead_letters(database: &Database) -> usize {
    database.stored_messages().iter().filter(|row| row.state == State::Dead).count()
}

async fn few_bad_messages_on_a_quiet_source_end_while_all_instances_stay_ready(
    database: &Database,
    _: &ModelStore,
) {
    let mut instances = Vec::new();
    for _ in 0..3 {
        instances.push(Service::start(database, STORED_IN_ORDER, Duration::ZERO).await);
    }
    instances[0].publish("bad", 0..4, None).await;
    for second in 0..36 * 60 {
        sleep(SECOND).await;
        assert!(instances.iter().all(|it| it.running.health().is_ready()), "after {second} s");
        assert!(second > 35 * 60 || dead_letters(database) == 0, "after {second} s");
    }
    let calls: u32 = instances.iter().map(|it| it.calls.load(Ordering::Relaxed)).sum();
    assert_eq!((dead_letters(database), calls), (4, 4 * 5));
}

async fn messages_that_wait_for_traffic_count_towards_the_threshold(database: &Database, _: &ModelStore) {
    let service = Service::start(database, STORED_IN_ORDER, SECOND * 50 * 60).await;
    service.publish("good", 0..4, None).await;
    sleep(SECOND * 40 * 60).await;
    assert_eq!((dead_letters(database), service.is_open()), (4, false));
    service.publish("good", 4..5, None).await;
    assert_eq!((service.applied_after(10 * 60).await, service.is_open()), (0, true));
    assert_eq!((service.applied_after(15).await, dead_letters(database)), (5, 0));
}

async fn backoff_on_a_quiet_source_ends_when_traffic_returns(database: &Database, _: &ModelStore) {
    for (minutes, key) in [(7, "key"), (8, "other")] {
        let service = Service::start(database, STORED_IN_ORDER, SECOND * 60 * minutes).await;
        service.publish("good", 0..1, Some("key")).await;
        assert_eq!((service.applied_after(10 * 60).await, service.is_open()), (0, false));
        service.publish("good", 1..2, Some(key)).await;
        assert_eq!(service.applied_after(10).await, 2, "{key}");
    }
}

async fn held_claims_delay_only_their_own_keys(database: &Database, store: &ModelStore) {
    let service = Service::start(database, AT_BROKER, Duration::ZERO).await;
    let ids = Vec::from_iter((10..30).map(|number| MessageId::new(format!("held{number}")).unwrap()));
    let mut frozen = store.open().await.unwrap();
    frozen.begin_and_claim(&service.subscription.consumer, &Vec::from_iter(&ids)).await.unwrap();
    service.publish("held", 10..30, None).await;
    service.publish("behind", 0..1, Some("held10")).await;
    service.publish("good", 0..200, None).await;
    assert_eq!([service.applied_after(3).await, service.applied_after(30).await], [200, 200]);
    frozen.rollback().await.unwrap();
    assert_eq!((service.applied_after(5).await, attempts(database)), (221, 0));
}

async fn slow_handler_does_not_delay_a_resume(database: &Database, _: &ModelStore) {
    let service = Service::start(database, AT_BROKER, Duration::ZERO).await;
    service.publish("slow", 0..1, None).await;
    sleep(SECOND).await;
    service.running.pause();
    service.publish("behind", 0..1, Some("slow0")).await;
    service.publish("good", 0..5, None).await;
    sleep(SECOND).await;
    service.running.resume();
    assert_eq!([service.applied_after(10).await, service.applied_after(45).await], [5, 7]);
    assert_eq!(service.calls.load(Ordering::Relaxed), 7);
}

async fn shutdown_during_a_pause_has_its_whole_timeout(database: &Database, _: &ModelStore) {
    let service = Service::start(database, AT_BROKER, Duration::ZERO).await;
    service.publish("slow", 0..1, None).await;
    sleep(SECOND).await;
    service.running.pause();
    sleep(SHUTDOWN_TIMEOUT - SECOND).await;
    let counts = service.running.counts();
    service.running.shut_down();
    assert!(service.running.ended().await.is_err(), "the pause has released the delivery");
    assert_eq!(counts.get(Outcome::Applied), 1);
}
