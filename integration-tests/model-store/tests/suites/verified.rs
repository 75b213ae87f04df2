//! A verified consumer, with applications that keep its rule and others that break it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Broker, Failure, MessageId, RetryPolicy, Subscription};
use aftercommit_inbox::dead_letters::{Query, State, StoredFailures};
use aftercommit_inbox::driver::lease::NoResponse;
use aftercommit_inbox::driver::{InboxAdmin as _, Session as _};
use aftercommit_inbox::lease::Throttled;
use aftercommit_inbox::{Consumer, Handled, InboxStore as _, Outcome, Running};
use aftercommit_model_store::{Database, ModelStore, Reply};
use test_support::lease::on_lease;
use tokio::time::sleep;

use crate::interruptions::{SECOND, broker_with, publish};

trials!(
    record_after_a_success_is_acknowledged_and_leaves_no_lease,
    late_record_is_awaited_without_another_call,
    success_without_a_record_pauses_all_instances_until_they_are_resumed,
    success_without_a_record_is_not_repeated_after_a_crash,
    graceful_shutdown_records_the_pause_first,
    record_after_a_timeout_saves_the_call,
    error_with_a_record_is_a_dead_letter,
    error_with_a_record_is_a_dead_letter_although_a_copy_was_acknowledged,
    duplicate_is_acknowledged_only_after_a_durable_write,
    throttled_message_spends_no_attempt_and_blocks_no_other,
    throttled_backlog_is_not_sent_at_once,
    unverified_callee_that_writes_records_keeps_the_circuit_breaker_closed,
    consumer_that_could_not_keep_the_rule_is_refused,
);

fn subscription() -> Subscription {
    crate::interruptions::subscription()
        .failures_in_database()
        .with_retry(RetryPolicy::default().blocking_keys())
}

/// The callee, with its own connections.
#[derive(Clone)]
struct Application {
    store: ModelStore,
    calls: Arc<Mutex<Vec<String>>>,
}

impl Application {
    fn new(database: &Database) -> Self {
        Self { store: database.connect(20), calls: Arc::default() }
    }

    async fn commit(&self, id: &str) {
        let consumer = subscription().consumer;
        let id = MessageId::new(id).unwrap();
        let mut session = self.store.open().await.unwrap();
        assert_eq!(session.begin_and_claim(&consumer, &[&id]).await.unwrap(), [true]);
        session.prove_and_commit(&consumer, &[&id]).await.unwrap();
    }

    fn commit_after(&self, delay: Duration, id: String) {
        let application = self.clone();
        tokio::spawn(async move {
            sleep(delay).await;
            application.commit(&id).await;
        });
    }

    fn calls(&self) -> Vec<String> {
        let mut calls = self.calls.lock().unwrap().clone();
        calls.sort();
        calls
    }

    fn consumer<F>(
        &self,
        store: ModelStore,
        respond: impl Fn(Self, String) -> F + Send + Sync + 'static,
    ) -> Consumer<ModelStore>
    where
        F: Future<Output = Result<(), Failure>> + Send,
    {
        let application = self.clone();
        let handler = on_lease(move |lease| {
            let id = lease.idempotency_key().to_owned();
            application.calls.lock().unwrap().push(id.clone());
            let response = respond(application.clone(), id);
            async move { response.await.map(|()| Handled::Applied) }
        });
        bare(Consumer::verified(store, handler)).circuit_breaker()
    }
}

async fn start(consumer: Consumer<ModelStore>, broker: &Arc<dyn Broker>) -> Running {
    consumer.start(Arc::clone(broker), subscription()).await.unwrap()
}

async fn correct(application: Application, id: String) -> Result<(), Failure> {
    application.commit(&id).await;
    Ok(())
}

async fn without_record(_: Application, _: String) -> Result<(), Failure> {
    Ok(())
}

async fn pause_reason(store: &ModelStore) -> Option<String> {
    store.consumer_control().pauses(None).await.unwrap().pop().map(|pause| pause.reason)
}

async fn resume(store: &ModelStore) {
    assert!(store.consumer_control().resume(&subscription().consumer).await.unwrap());
}

async fn lag(broker: &Arc<dyn Broker>) -> u64 {
    broker.lag(&subscription()).await.unwrap().unwrap()
}

async fn record_after_a_success_is_acknowledged_and_leaves_no_lease(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["a", "b"]).await;
    let application = Application::new(database);
    let running = start(application.consumer(database.connect(4), correct), &broker).await;
    sleep(SECOND).await;
    publish(&*broker, &["a"]).await;
    sleep(SECOND).await;
    assert_eq!(application.calls(), ["a", "b"]);
    assert_eq!([Outcome::Applied, Outcome::Duplicate].map(|it| running.counts().get(it)), [2, 1]);
    let entries = store.list(&Default::default(), 10).await.unwrap();
    assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.leases)), [None; 2]);
}

async fn late_record_is_awaited_without_another_call(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["a"]).await;
    let application = Application::new(database);
    let early = async |application: Application, id| {
        application.commit_after(SECOND * 8, id);
        Ok(())
    };
    let running = start(application.consumer(database.connect(4), early), &broker).await;
    sleep(SECOND * 7).await;
    assert_eq!(running.counts().get(Outcome::Applied), 0);
    sleep(SECOND * 600).await;
    assert_eq!(running.counts().get(Outcome::Applied), 1);
    assert_eq!((application.calls().len(), pause_reason(store).await), (1, None));
}

async fn success_without_a_record_pauses_all_instances_until_they_are_resumed(
    database: &Database,
    store: &ModelStore,
) {
    let broker = broker_with(&subscription(), &[]).await;
    let application = Application::new(database);
    let is_fixed = Arc::new(AtomicBool::new(false));
    let mut instances = Vec::new();
    for _ in 0..3 {
        let is_fixed = Arc::clone(&is_fixed);
        let respond = move |application, id| {
            let is_fixed = is_fixed.load(Ordering::SeqCst);
            async move { if is_fixed { correct(application, id).await } else { Ok(()) } }
        };
        instances.push(start(application.consumer(database.connect(4), respond), &broker).await);
    }
    // Other instances wait for the leases with their copies.
    for _ in 0..3 {
        publish(&*broker, &["a", "b"]).await;
        sleep(SECOND).await;
    }
    sleep(SECOND * 600).await;
    assert!(pause_reason(store).await.unwrap().contains("committed no inbox record"));
    instances.push(start(application.consumer(database.connect(4), correct), &broker).await);
    sleep(SECOND * 600).await;
    assert_eq!(application.calls(), ["a", "b"]);
    assert_eq!((lag(&broker).await, database.stored_messages().len()), (6, 0));

    is_fixed.store(true, Ordering::SeqCst);
    resume(store).await;
    sleep(SECOND * 5).await;
    assert_eq!(application.calls(), ["a", "a", "b", "b"]);
    assert_eq!((lag(&broker).await, pause_reason(store).await), (0, None));
}

/// A shutdown that times out ends the lanes as a crash would.
async fn success_without_a_record_is_not_repeated_after_a_crash(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["a"]).await;
    let application = Application::new(database);
    // The second instance takes the lease over, and is killed while it looks for the record too.
    for lifetime in [SECOND, SECOND * 35] {
        let consumer =
            application.consumer(database.connect(4), without_record).shutdown_timeout(SECOND / 100);
        let running = start(consumer, &broker).await;
        sleep(lifetime).await;
        let _ = running.until(async {}).await;
        assert_eq!(pause_reason(store).await, None);
    }
    let _running = start(application.consumer(database.connect(4), correct), &broker).await;
    sleep(SECOND * 600).await;
    assert!(pause_reason(store).await.is_some());
    assert_eq!(application.calls(), ["a"]);
    resume(store).await;
    sleep(SECOND * 5).await;
    assert_eq!((application.calls().len(), lag(&broker).await), (2, 0));
}

async fn graceful_shutdown_records_the_pause_first(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["a"]).await;
    let application = Application::new(database);
    let running = start(application.consumer(database.connect(4), without_record), &broker).await;
    running.until(sleep(SECOND)).await.unwrap();
    assert!(pause_reason(store).await.is_some());
    assert_eq!(lag(&broker).await, 1);
}

async fn record_after_a_timeout_saves_the_call(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &["before", "deadline", "later"]).await;
    let application = Application::new(database);
    let respond = async |application: Application, id: String| {
        let is_hanging = id == "deadline";
        application.commit_after(if id == "later" { SECOND * 3 } else { Duration::ZERO }, id);
        sleep(if is_hanging { SECOND * 1000 } else { SECOND }).await;
        Err(Failure::transient("timed out").with_source(NoResponse::default()))
    };
    let running = start(application.consumer(database.connect(4), respond), &broker).await;
    sleep(SECOND * 600).await;
    assert_eq!(application.calls(), ["before", "deadline", "later"]);
    assert_eq!([Outcome::Applied, Outcome::Duplicate].map(|it| running.counts().get(it)), [2, 1]);
    assert_eq!(database.stored_messages().len(), 0);
}

async fn commits_alone(application: Application, id: String) -> Result<(), Failure> {
    application.commit(&id).await;
    sleep(SECOND * 10).await;
    Err(match id.as_str() {
        "422" => Failure::poison("422"),
        "429" => Failure::transient("429").with_source(Throttled::default()),
        _ => Failure::transient("500"),
    })
}

async fn dead_letter_errors(store: &ModelStore) -> Vec<String> {
    let page =
        StoredFailures::new(store).unwrap().list(&Query::default().state(State::Dead), None).await.unwrap();
    page.letters.into_iter().map(|entry| entry.letter.error.unwrap()).collect()
}

async fn error_with_a_record_is_a_dead_letter(database: &Database, store: &ModelStore) {
    let broker = broker_with(&subscription(), &["422", "429", "500"]).await;
    let application = Application::new(database);
    let running = start(application.consumer(database.connect(4), commits_alone), &broker).await;
    // The responses arrive during the shutdown.
    running.until(sleep(SECOND)).await.unwrap();
    let _running = start(application.consumer(database.connect(4), correct), &broker).await;
    publish(&*broker, &["500", "good"]).await;
    sleep(SECOND * 3000).await;
    assert_eq!(application.calls(), ["422", "429", "500", "good"]);
    let errors = dead_letter_errors(store).await;
    assert_eq!(errors.len(), 3);
    assert!(errors.iter().all(|error| error.contains("possibly without the work")), "{errors:?}");
}

async fn error_with_a_record_is_a_dead_letter_although_a_copy_was_acknowledged(
    database: &Database,
    store: &ModelStore,
) {
    let memory = aftercommit_memory::MemoryBroker::with_settings(crate::settings());
    let broker: Arc<dyn Broker> = Arc::new(memory.clone());
    broker.declare(&subscription()).await.unwrap();
    publish(&*broker, &["500"]).await;
    let application = Application::new(database);
    let _first = start(application.consumer(database.connect(4), commits_alone), &broker).await;
    sleep(SECOND).await;
    let _second = start(application.consumer(database.connect(4), commits_alone), &broker).await;
    memory.cut_connections();
    sleep(SECOND * 60).await;
    assert_eq!((application.calls().len(), lag(&broker).await), (1, 0));
    assert_eq!(dead_letter_errors(store).await.len(), 1);
}

async fn duplicate_is_acknowledged_only_after_a_durable_write(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &["earlier", "new"]).await;
    let application = Application::new(database);
    application.commit("earlier").await;
    database.set_interceptor(|statement| {
        let is_confirmation = statement.name == "syncing verified records";
        Reply { latency: if is_confirmation { SECOND * 10 } else { Duration::ZERO }, loss: None }
    });
    let running = start(application.consumer(database.connect(4), correct), &broker).await;
    let acknowledged = || [Outcome::Applied, Outcome::Duplicate].map(|it| running.counts().get(it));
    sleep(SECOND * 5).await;
    assert_eq!(acknowledged(), [0, 0]);
    sleep(SECOND * 30).await;
    assert_eq!(acknowledged(), [1, 1]);
}

fn throttled() -> Failure {
    Failure::transient("429").with_source(Throttled::default()).retry_after(SECOND * 100)
}

async fn throttled_message_spends_no_attempt_and_blocks_no_other(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &["throttled"]).await;
    let application = Application::new(database);
    let respond = async |application, id: String| {
        if id == "throttled" { Err(throttled()) } else { correct(application, id).await }
    };
    let running = start(application.consumer(database.connect(4), respond), &broker).await;
    for id in ["1", "2", "3", "4", "5", "6", "7"] {
        sleep(SECOND * 50).await;
        publish(&*broker, &[id]).await;
        sleep(SECOND * 49).await;
        assert!(running.health().is_ready());
    }
    assert_eq!(application.calls().iter().filter(|id| *id == "throttled").count(), 7);
    assert_eq!(running.counts().get(Outcome::Applied), 7);
    let rows = database.stored_messages();
    assert_eq!(Vec::from_iter(rows.iter().map(|row| (row.state, row.attempts))), [(State::Retrying, 0)]);
}

async fn throttled_backlog_is_not_sent_at_once(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &["1", "2", "3", "4", "5", "6", "7"]).await;
    let application = Application::new(database);
    let consumer = application.consumer(database.connect(4), async |_, _| Err(throttled())).lanes(2);
    let _running = start(consumer, &broker).await;
    sleep(SECOND * 3 / 2).await;
    assert_eq!(application.calls().len(), 4);
}

async fn unverified_callee_that_writes_records_keeps_the_circuit_breaker_closed(
    database: &Database,
    _: &ModelStore,
) {
    let broker = broker_with(&subscription(), &["bad-1", "bad-2", "bad-3", "bad-4", "bad-5", "bad-6"]).await;
    let application = Application::new(database);
    let handler = on_lease(move |lease| {
        let application = application.clone();
        async move {
            let id = lease.message_id().as_str();
            if id.starts_with("bad") {
                return Err(Failure::transient("500"));
            }
            application.commit(id).await;
            Ok(Handled::Applied)
        }
    });
    let _running =
        start(bare(Consumer::leased(database.connect(4), handler)).circuit_breaker(), &broker).await;
    for id in ["1", "2", "3"] {
        sleep(SECOND * 2).await;
        publish(&*broker, &[id]).await;
    }
    sleep(SECOND * 2).await;
    assert!(database.stored_messages().iter().any(|row| row.attempts == 1));
}

async fn consumer_that_could_not_keep_the_rule_is_refused(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &[]).await;
    let consumer = Application::new(database).consumer(database.connect(4), correct);
    let at_broker = consumer.clone().start(Arc::clone(&broker), crate::interruptions::subscription()).await;
    assert!(at_broker.unwrap_err().to_string().contains("failures_at_broker"));
    let uncontrolled = consumer.operator_control(false).start(broker, subscription()).await;
    assert!(uncontrolled.unwrap_err().to_string().contains("operator_control"));
}
