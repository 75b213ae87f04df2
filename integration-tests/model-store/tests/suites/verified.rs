//! A verified consumer, with applications that keep its rule and others that break it.

pub(crate) mod batches;
pub(crate) mod broken_rule;
pub(crate) mod outages;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Broker, Failure, FailureClass, Message, MessageId, RetryPolicy, Subscription};
use aftercommit_inbox::dead_letters::{Query, State, StoredFailures};
use aftercommit_inbox::driver::lease::NoResponse;
use aftercommit_inbox::driver::store::InboxRecord;
use aftercommit_inbox::driver::{InboxAdmin as _, Session as _};
use aftercommit_inbox::lease::{CalleeId, Throttled};
use aftercommit_inbox::{Consumer, Handled, InboxStore as _, Lease, LeaseHandler, Outcome, Running};
use aftercommit_model_store::{Change, Connection, Database, Edit, Loss, ModelStore, Reply};
use async_trait::async_trait;
use test_support::lease::on_lease;
use tokio::time::{Instant, sleep};

use crate::interruptions::{SECOND, broker_with, publish, publish_messages};

trials!(
    first_delivery_takes_no_lease,
    external_call_holds_a_lease_and_leaves_none,
    redelivery_waits_for_an_open_claim,
    id_that_another_type_claims_during_the_call_is_a_dead_letter,
    late_commit_after_a_timeout_is_applied_without_another_call,
    timed_out_call_is_not_repeated_within_a_lease_by_any_instance,
    calls_have_their_number_and_announce_the_last,
    duplicate_is_acknowledged_only_after_a_durable_write,
    duplicate_whose_record_a_crash_undoes_is_sent,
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

struct Call {
    id: String,
    at: Instant,
    attempt: u32,
    is_last: bool,
}

/// The callee, with its own connections.
#[derive(Clone)]
struct Application {
    store: ModelStore,
    calls: Arc<Mutex<Vec<Call>>>,
    /// `None` if it makes external calls.
    callee: Option<CalleeId>,
}

/// `respond` takes a call's ids, separated by commas.
struct Handler<R> {
    application: Application,
    respond: R,
}

#[async_trait]
impl<R, F> LeaseHandler<ModelStore> for Handler<R>
where
    R: Fn(Application, String) -> F + Send + Sync + 'static,
    F: Future<Output = Result<(), Failure>> + Send,
{
    type Output = ();

    fn callee(&self, _: &Message) -> Option<CalleeId> {
        self.application.callee
    }

    async fn handle(&self, lease: &Lease) -> Result<(), Failure> {
        self.handle_batch(std::slice::from_ref(lease)).await
    }

    async fn handle_batch(&self, leases: &[Lease]) -> Result<(), Failure> {
        let id = Vec::from_iter(leases.iter().map(Lease::idempotency_key)).join(",");
        let first = &leases[0];
        let call = Call {
            id: id.clone(),
            at: Instant::now(),
            attempt: first.attempt(),
            is_last: first.is_last_attempt(),
        };
        self.application.calls.lock().unwrap().push(call);
        (self.respond)(self.application.clone(), id).await
    }

    async fn complete(&self, _: &mut Connection, (): &(), _: &Message) -> Result<Handled, Failure> {
        Ok(Handled::Applied)
    }

    fn result_without_writes(&self, (): &(), _: &Message) -> Option<Handled> {
        Some(Handled::Applied)
    }
}

impl Application {
    fn new(database: &Database) -> Self {
        Self { store: database.connect(20), calls: Arc::default(), callee: Some(CalleeId::unique()) }
    }

    fn external(database: &Database) -> Self {
        Self { callee: None, ..Self::new(database) }
    }

    async fn commit(&self, ids: &str) {
        self.commit_slowly(ids, Duration::ZERO).await;
    }

    /// `ids` are separated by commas.
    async fn commit_slowly(&self, ids: &str, work: Duration) {
        let consumer = subscription().consumer;
        let mut ids = Vec::from_iter(ids.split(',').map(|id| MessageId::new(id).unwrap()));
        ids.sort();
        let ids = Vec::from_iter(&ids);
        let mut session = self.store.open().await.unwrap();
        assert!(!session.begin_and_claim(&consumer, &ids).await.unwrap().contains(&false));
        sleep(work).await;
        session.prove_and_commit(&consumer, &ids).await.unwrap();
    }

    async fn commit_as(&self, id: &str, event_type: &str) {
        let consumer = subscription().consumer;
        let id = MessageId::new(id).unwrap();
        let mut session = self.store.open().await.unwrap();
        session
            .begin_and_claim_records(&consumer, &[InboxRecord::new(id.clone(), Some(event_type))])
            .await
            .unwrap();
        session.prove_and_commit(&consumer, &[&id]).await.unwrap();
    }

    async fn undo_commit(&self, id: &str) {
        let edit = Edit::DeleteRecord(subscription().consumer, MessageId::new(id).unwrap());
        self.store.apply_edit(edit).await.unwrap();
    }

    fn commit_after(&self, delay: Duration, id: String) {
        let application = self.clone();
        tokio::spawn(async move {
            sleep(delay).await;
            application.commit(&id).await;
        });
    }

    fn calls_in_order(&self) -> Vec<String> {
        self.calls.lock().unwrap().iter().map(|call| call.id.clone()).collect()
    }

    fn calls(&self) -> Vec<String> {
        let mut calls = self.calls_in_order();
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
        bare(Consumer::verified(store, Handler { application: self.clone(), respond })).circuit_breaker()
    }
}

async fn start(consumer: Consumer<ModelStore>, broker: &Arc<dyn Broker>) -> Running {
    consumer.start(Arc::clone(broker), subscription()).await.unwrap()
}

async fn correct(application: Application, id: String) -> Result<(), Failure> {
    application.commit(&id).await;
    Ok(())
}

fn timed_out() -> Failure {
    Failure::transient("timed out").with_source(NoResponse::new(true))
}

async fn pause_reason(store: &ModelStore) -> Option<String> {
    store.consumer_control().pauses(None).await.unwrap().pop().map(|pause| pause.reason)
}

async fn lag(broker: &Arc<dyn Broker>) -> u64 {
    broker.lag(&subscription()).await.unwrap().unwrap()
}

fn applied_and_duplicates(running: &Running) -> [u64; 2] {
    [Outcome::Applied, Outcome::Duplicate].map(|it| running.counts().get(it))
}

/// The id, class and error of each dead letter, sorted.
async fn dead_letters(store: &ModelStore) -> Vec<(String, FailureClass, String)> {
    let page = StoredFailures::new(store).unwrap().list(&Query::default(), None).await.unwrap();
    let dead_letters = page.letters.into_iter().map(|entry| entry.letter);
    let mut found = Vec::from_iter(
        dead_letters.map(|it| (it.message_id.unwrap().to_string(), it.class.unwrap(), it.error.unwrap())),
    );
    found.sort_by(|a, b| a.0.cmp(&b.0));
    found
}

async fn dead_letter_ids(store: &ModelStore, class: FailureClass) -> Vec<String> {
    let found = dead_letters(store).await;
    assert!(found.iter().all(|(_, own, _)| *own == class), "{found:?}");
    found.into_iter().map(|(id, ..)| id).collect()
}

/// Delivers two messages and a duplicate, and returns the number of leases that were granted.
async fn deliver_with_a_duplicate(
    database: &Database,
    store: &ModelStore,
    application: Application,
) -> usize {
    let leases = Arc::new(Mutex::new(0));
    let counter = Arc::clone(&leases);
    database.set_observer(move |_, change| {
        *counter.lock().unwrap() += usize::from(matches!(change, Change::LeaseAcquired { .. }));
    });
    let broker = broker_with(&subscription(), &["a", "b"]).await;
    let running = start(application.consumer(database.connect(4), correct), &broker).await;
    sleep(SECOND).await;
    publish(&*broker, &["a"]).await;
    sleep(SECOND).await;
    assert_eq!(application.calls(), ["a", "b"]);
    assert_eq!(applied_and_duplicates(&running), [2, 1]);
    let entries = store.list(&Default::default(), 10).await.unwrap();
    assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.leases)), [None; 2]);
    *leases.lock().unwrap()
}

async fn first_delivery_takes_no_lease(database: &Database, store: &ModelStore) {
    assert_eq!(deliver_with_a_duplicate(database, store, Application::new(database)).await, 0);
}

async fn external_call_holds_a_lease_and_leaves_none(database: &Database, store: &ModelStore) {
    assert_eq!(deliver_with_a_duplicate(database, store, Application::external(database)).await, 2);
}

async fn redelivery_waits_for_an_open_claim(database: &Database, _: &ModelStore) {
    let memory = aftercommit_memory::MemoryBroker::with_settings(crate::settings());
    let broker: Arc<dyn Broker> = Arc::new(memory.clone());
    broker.declare(&subscription()).await.unwrap();
    publish(&*broker, &["a"]).await;
    let application = Application::new(database);
    let slow = async |application: Application, id: String| {
        application.commit_slowly(&id, SECOND * 20).await;
        Ok(())
    };
    let first = start(application.consumer(database.connect(4), slow), &broker).await;
    sleep(SECOND).await;
    first.pause();
    let _second = start(application.consumer(database.connect(4), slow), &broker).await;
    memory.cut_connections();
    sleep(SECOND * 60).await;
    assert_eq!((application.calls().len(), lag(&broker).await), (1, 0));
}

async fn id_that_another_type_claims_during_the_call_is_a_dead_letter(
    database: &Database,
    store: &ModelStore,
) {
    let broker = broker_with(&subscription(), &[]).await;
    publish_messages(&*broker, vec![Message::new("").with_id("a").with_type("cancelled")]).await;
    let application = Application::new(database);
    let finds_other_claim = async |application: Application, id: String| {
        application.commit_as(&id, "placed").await;
        Ok(())
    };
    let _running = start(application.consumer(database.connect(4), finds_other_claim), &broker).await;
    sleep(SECOND).await;
    assert_eq!(dead_letter_ids(store, FailureClass::Invariant).await, ["a"]);
}

async fn late_commit_after_a_timeout_is_applied_without_another_call(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &["before", "deadline", "later", "stored"]).await;
    let application = Application::new(database);
    let respond = async |application: Application, id: String| {
        let is_hanging = id == "deadline";
        let delay = match id.as_str() {
            "later" => SECOND * 25,
            // After the lane has stopped waiting, and before the retry.
            "stored" => SECOND * 33,
            _ => Duration::ZERO,
        };
        application.commit_after(delay, id);
        sleep(if is_hanging { SECOND * 1000 } else { SECOND }).await;
        Err(timed_out())
    };
    let running = start(application.consumer(database.connect(4), respond), &broker).await;
    for _ in 0..100 {
        sleep(SECOND).await;
        assert!(running.health().is_ready());
    }
    assert_eq!(application.calls(), ["before", "deadline", "later", "stored"]);
    assert_eq!(applied_and_duplicates(&running), [4, 0]);
    assert_eq!(database.stored_messages().len(), 0);
}

async fn timed_out_call_is_not_repeated_within_a_lease_by_any_instance(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &[]).await;
    for (application, id) in [(Application::new(database), "a"), (Application::external(database), "b")] {
        publish(&*broker, &[id]).await;
        let first =
            start(application.consumer(database.connect(4), async |_, _| Err(timed_out())), &broker).await;
        first.until(sleep(SECOND)).await.unwrap();
        let second = start(application.consumer(database.connect(4), correct), &broker).await;
        second.until(sleep(SECOND * 60)).await.unwrap();
        let times = Vec::from_iter(application.calls.lock().unwrap().iter().map(|call| call.at));
        assert!(
            matches!(times[..], [first, second] if (30..33).contains(&(second - first).as_secs())),
            "{times:?}"
        );
    }
}

async fn calls_have_their_number_and_announce_the_last(database: &Database, _: &ModelStore) {
    let subscription = subscription().with_retry(RetryPolicy::new([SECOND; 2]).unwrap());
    let broker = broker_with(&subscription, &["a"]).await;
    let application = Application::new(database);
    let consumer = application.consumer(database.connect(4), async |_, _| Err(Failure::transient("500")));
    let _running = consumer.without_circuit_breaker().start(broker, subscription).await.unwrap();
    sleep(SECOND * 60).await;
    let calls = application.calls.lock().unwrap();
    assert_eq!(
        Vec::from_iter(calls.iter().map(|call| (call.attempt, call.is_last))),
        [(1, false), (2, false), (3, true)]
    );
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
    sleep(SECOND * 5).await;
    assert_eq!(applied_and_duplicates(&running), [0, 0]);
    sleep(SECOND * 30).await;
    assert_eq!(applied_and_duplicates(&running), [1, 1]);
}

async fn duplicate_whose_record_a_crash_undoes_is_sent(database: &Database, _: &ModelStore) {
    let broker = broker_with(&subscription(), &["a"]).await;
    let application = Application::new(database);
    application.commit("a").await;
    database.set_interceptor(|statement| {
        let is_confirmation = statement.name == "syncing verified records";
        Reply { latency: Duration::ZERO, loss: is_confirmation.then_some(Loss::Request) }
    });
    let running = start(application.consumer(database.connect(4), correct), &broker).await;
    sleep(SECOND).await;
    application.undo_commit("a").await;
    database.set_interceptor(|_| Reply::default());
    sleep(SECOND * 30).await;
    assert_eq!((application.calls().len(), applied_and_duplicates(&running)), (1, [1, 0]));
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
