//! The simulated application: the shipped consumer, with a handler that calls a dependency and writes one row.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, ConsumerName, Failure, Message, MessageId, RouteSummary};
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::driver::lease::{NoResponse, Unreachable};
use aftercommit_inbox::lease::CalleeId;
use aftercommit_inbox::{
    BatchHandler, Consumer, Decision, Handled, Handler, InboxStore as _, Lease, LeaseHandler, sequenced,
};
use aftercommit_model_store::{Connection, ModelStore};
use async_trait::async_trait;
use parking_lot::Mutex;

use super::World;
use super::process::Process;
use super::recorder::Recorder;
use crate::history::{Call, CallEnd, Exit, Step};
use crate::scenario::faults::Fault;
use crate::scenario::settings::{Mode, Order, RETENTION, Settings};
use crate::scenario::traffic::{
    Behaviour, NAMED_DELAY, NEW_TYPE, PREPARED, USUAL_TYPE, is_external, is_prepared, number_of,
};

const MAX_BATCH: usize = 10;
const CALLEE_BACKOFF: Duration = Duration::from_millis(500);
/// One in this many messages gets no response after its callee has committed.
const LOST_RESPONSE_EVERY: usize = 5;

/// What decides the result of a call, on any instance.
#[derive(Default)]
pub(super) struct Application(Mutex<State>);

#[derive(Default)]
struct State {
    unrepaired: BTreeSet<usize>,
    failures: BTreeMap<usize, u32>,
    /// The idempotency key of each message's first unverified call.
    idempotency_keys: BTreeMap<usize, String>,
}

impl Application {
    pub(super) fn mark_published(&self, number: usize) {
        self.0.lock().unrepaired.insert(number);
    }

    /// Makes all messages so far good.
    pub(super) fn repair(&self) {
        self.0.lock().unrepaired.clear();
    }

    /// Whether this key is the same on each call of the message, and no other message has it.
    fn is_its_key(&self, number: usize, key: &str) -> bool {
        let keys = &mut self.0.lock().idempotency_keys;
        if let Some(first) = keys.get(&number) {
            return first == key;
        }
        let is_unique = keys.values().all(|other| other != key);
        keys.insert(number, key.to_owned());
        is_unique
    }

    /// Returns `true` the first `times` for each message.
    fn fails(&self, number: usize, times: u32) -> bool {
        *self.0.lock().failures.entry(number).and_modify(|failures| *failures += 1).or_insert(1) <= times
    }
}

pub(super) fn consumer(
    world: &Arc<World>,
    process: &Arc<Process>,
    settings: Settings,
    name: &ConsumerName,
    store: ModelStore,
) -> Consumer<ModelStore> {
    let callee = settings.is_verified().then(|| world.servers.connect_database(process.instance));
    let handler = Billing {
        world: Arc::clone(world),
        process: Arc::clone(process),
        has_route: settings.has_route,
        ignores_others: settings.ignores_others,
        callee,
        callee_id: CalleeId::unique(),
    };
    let mut consumer = match settings.mode {
        Mode::Leased if settings.is_verified() => Consumer::verified(store, handler),
        Mode::Leased => Consumer::leased(store.write_on_completion(), handler),
        Mode::BatchHandler => Consumer::batch(store, handler),
        _ if settings.is_sequenced => Consumer::new(store.clone(), sequenced(store, name, handler)),
        _ => Consumer::new(store, handler),
    };
    if matches!(settings.mode, Mode::SharedTransaction | Mode::BatchHandler) || settings.sends_batches() {
        consumer = consumer.max_batch(MAX_BATCH);
    }
    if let Some(lanes) = settings.lanes {
        consumer = consumer.lanes(lanes);
    }
    if let Some(limit) = settings.rate_limit {
        consumer = consumer.rate_limit(limit, Duration::from_secs(1));
    }
    if !settings.is_service {
        consumer = without_defaults(consumer, settings);
    }
    if settings.order == Order::KeysAndKeylessRetries {
        consumer = consumer.ordered_keyless();
    }
    if settings.has_breaker {
        let scenario = Arc::clone(&world.scenario);
        consumer = consumer.circuit_breaker_ignores(move |message| {
            number_of(message).is_some_and(|it| scenario.traffic.is_ignored(it))
        });
    }
    if settings.has_retention {
        consumer = consumer.retention(RETENTION);
    }
    if settings.derives_key {
        consumer = consumer.key_from(|message| message.aggregate_id.clone());
    }
    // Reading the pause every second is much of the cost of a run.
    let has_pauses = world.scenario.faults.iter().any(|it| it.fault == Fault::Pause);
    let recorder = Arc::clone(&world.recorder);
    consumer.operator_control(has_pauses || settings.is_verified()).on_dead_letter(move |dead| {
        if let Some(number) = dead.message_id.as_ref().and_then(|id| id.parse().ok()) {
            recorder.step(number, Step::DeadLetterReported(dead.class, dead.attempts));
        }
    })
}

/// A bare consumer states each setting, because a deployment that silently takes a default may be refused.
fn without_defaults(consumer: Consumer<ModelStore>, settings: Settings) -> Consumer<ModelStore> {
    let consumer = consumer.wait_for_servers(false).prune(settings.has_retention);
    if settings.has_breaker { consumer.circuit_breaker() } else { consumer.without_circuit_breaker() }
}

struct Billing {
    world: Arc<World>,
    process: Arc<Process>,
    has_route: bool,
    ignores_others: bool,
    /// The pool of the program that a verified consumer calls.
    callee: Option<ModelStore>,
    callee_id: CalleeId,
}

/// Records the end of a call, also of one that is dropped.
struct CallGuard<'a> {
    recorder: &'a Recorder,
    number: usize,
    end: CallEnd,
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.recorder.step(self.number, Step::CallEnded(self.end));
    }
}

impl Billing {
    fn identify(&self, message: &Message) -> Result<(usize, Behaviour), Failure> {
        let number = number_of(message).ok_or_else(|| Failure::poison("the message has lost its id"))?;
        let is_repaired = !self.world.application.0.lock().unrepaired.contains(&number);
        Ok((
            number,
            if is_repaired {
                Behaviour::Good
            } else {
                self.world.scenario.traffic.messages[number].behaviour
            },
        ))
    }

    fn is_routed(&self, event_type: Option<&str>) -> bool {
        self.has_route || self.ignores_others || event_type != Some(NEW_TYPE)
    }

    fn summaries(&self) -> Option<Vec<RouteSummary>> {
        let mut routes = vec![RouteSummary::new(Some(USUAL_TYPE), false), RouteSummary::new(None, true)];
        routes.extend(self.has_route.then(|| RouteSummary::new(Some(NEW_TYPE), false)));
        self.ignores_others.then_some(routes)
    }

    fn validate(&self, message: &Message) -> Result<(), Failure> {
        let (number, behaviour) = self.identify(message)?;
        if behaviour != Behaviour::Undecodable && self.is_routed(message.event_type.as_deref()) {
            return Ok(());
        }
        self.world.recorder.step(number, Step::DecodingFailed);
        Err(Failure::poison("the body is invalid, or has no route"))
    }

    /// A verified call has the message id. Any other has a key that includes the consumer, so it cannot be the id alone.
    fn has_expected_key(&self, lease: &Lease, number: usize) -> bool {
        let key = lease.idempotency_key();
        let is_id = key == number.to_string();
        if self.callee.is_some() { is_id } else { !is_id && self.world.application.is_its_key(number, key) }
    }

    async fn call(
        &self,
        message: &Message,
        lease: Option<&Lease>,
        continues_batch: bool,
    ) -> Result<(), Failure> {
        let (mut guard, end) = self.work(message, lease, continues_batch).await?;
        if let Some(lease) = lease.filter(|_| end == CallEnd::Succeeded) {
            self.commit(std::slice::from_ref(lease)).await;
        }
        guard.end = end;
        self.respond(guard.number, end).await
    }

    /// A verified callee's transaction for several messages. It commits all or none.
    async fn call_with_batch(&self, leases: &[Lease]) -> Result<(), Failure> {
        let mut guards = Vec::new();
        let mut last = (0, CallEnd::Succeeded);
        for lease in leases {
            let (mut guard, end) = self.work(lease.message(), Some(lease), !guards.is_empty()).await?;
            last = (guard.number, end);
            if end != CallEnd::Succeeded {
                guard.end = end;
                break;
            }
            guards.push(guard);
        }
        let (number, end) = last;
        if end == CallEnd::Succeeded {
            self.commit(leases).await;
        }
        for guard in &mut guards {
            guard.end = CallEnd::Succeeded;
        }
        drop(guards);
        self.respond(number, end).await
    }

    /// Returns how the call is going to end.
    async fn work(
        &self,
        message: &Message,
        lease: Option<&Lease>,
        continues_batch: bool,
    ) -> Result<(CallGuard<'_>, CallEnd), Failure> {
        let World { scenario, recorder, application, .. } = &*self.world;
        let (number, behaviour) = self.identify(message)?;
        let is_intact = is_copy_of(message, &scenario.traffic.message(number))
            && lease.is_none_or(|lease| self.has_expected_key(lease, number));
        let may_have_run = lease.filter(|lease| !lease.token().is_empty()).map(Lease::may_have_run);
        recorder.step(number, Step::Called(Call { is_intact, may_have_run, continues_batch }));
        let guard = CallGuard { recorder, number, end: CallEnd::Interrupted };
        // The dependency decides when the request arrives, so a slow call can succeed during an outage.
        let end = match behaviour {
            _ if scenario.traffic.is_ignored(number) => CallEnd::Succeeded,
            _ if recorder.is_active(Fault::ReportedOutage) => CallEnd::ReportedOutage,
            _ if recorder.is_active(Fault::DependencyOutage) => CallEnd::DependencyUnavailable,
            Behaviour::AlwaysFails => CallEnd::Failed,
            Behaviour::Flaky if application.fails(number, 2) => CallEnd::Failed,
            Behaviour::NamesDelay if application.fails(number, 1) => CallEnd::NamedDelay,
            Behaviour::Hangs if application.fails(number, 1) => std::future::pending().await,
            // Unlike `panic!`, this prints nothing.
            Behaviour::Panics if application.fails(number, 1) => std::panic::resume_unwind(Box::new("a bug")),
            Behaviour::CrashesProcess => CallEnd::Crashed,
            Behaviour::WriteFails if self.callee.is_some() && application.fails(number, 1) => CallEnd::Failed,
            Behaviour::BreaksConnection if self.callee.is_some() => CallEnd::Failed,
            _ => CallEnd::Succeeded,
        };
        tokio::time::sleep(scenario.traffic.messages[number].work).await;
        Ok((guard, end))
    }

    async fn commit(&self, leases: &[Lease]) {
        let Some(callee) = &self.callee else { return };
        while commit_in_callee(callee, leases).await.is_err() {
            tokio::time::sleep(CALLEE_BACKOFF).await;
        }
    }

    async fn respond(&self, number: usize, end: CallEnd) -> Result<(), Failure> {
        let loses_response = self.callee.is_some() && number.is_multiple_of(LOST_RESPONSE_EVERY);
        match end {
            CallEnd::Succeeded if loses_response => {
                Err(Failure::transient("the connection was reset").with_source(NoResponse::default()))
            }
            CallEnd::Succeeded => Ok(()),
            CallEnd::NamedDelay => Err(Failure::transient("too many requests").retry_after(NAMED_DELAY)),
            CallEnd::ReportedOutage if self.callee.is_some() => Err(self.unreachable()),
            CallEnd::ReportedOutage => Err(Failure::infrastructure("the dependency is unavailable")),
            CallEnd::Crashed => {
                self.process.exit(Exit::Killed);
                std::future::pending().await
            }
            _ => Err(Failure::transient("the request failed")),
        }
    }

    fn unreachable(&self) -> Failure {
        const REASON: &str = "the callee accepts no connection";
        let recorder = Arc::clone(&self.world.recorder);
        Unreachable::failure(REASON.to_owned(), move || {
            let is_down = recorder.is_active(Fault::ReportedOutage);
            Box::pin(std::future::ready(if is_down { Err(Failure::infrastructure(REASON)) } else { Ok(()) }))
        })
    }

    async fn write(&self, db: &mut Connection, message: &Message) -> Result<Handled, Failure> {
        db.write(self.identify(message)?.0.to_string()).await?;
        self.after_write(db, message).await
    }

    async fn after_write(&self, db: &mut Connection, message: &Message) -> Result<Handled, Failure> {
        let World { recorder, servers, application, .. } = &*self.world;
        let (number, behaviour) = self.identify(message)?;
        match behaviour {
            Behaviour::Rejected => return Ok(Handled::Rejected),
            Behaviour::WriteFails if application.fails(number, 1) => {
                recorder.step(number, Step::WriteFailed);
                return Err(Failure::transient("the second statement failed"));
            }
            Behaviour::BreaksConnection => {
                recorder.step(number, Step::WriteFailed);
                servers.lose_next_statement();
                db.write("a statement that ends its server process").await?;
            }
            _ => {}
        }
        Ok(Handled::Applied)
    }
}

async fn commit_in_callee(store: &ModelStore, leases: &[Lease]) -> Result<(), BoxError> {
    let Some(consumer) = leases.first().map(Lease::consumer) else { return Ok(()) };
    let mut ids: Vec<&MessageId> = leases.iter().map(Lease::message_id).collect();
    ids.sort_unstable();
    let mut session = store.open().await?;
    let is_new = session.begin_and_claim(consumer, &ids).await?;
    let claimed: Vec<&MessageId> =
        ids.into_iter().zip(is_new).filter_map(|(id, is_new)| is_new.then_some(id)).collect();
    if claimed.is_empty() {
        return Ok(session.rollback().await?);
    }
    for id in leases.iter().map(Lease::message_id).filter(|id| claimed.contains(id)) {
        session.connection().write(id.as_str()).await?;
    }
    Ok(session.prove_and_commit(consumer, &claimed).await?)
}

fn is_copy_of(message: &Message, original: &Message) -> bool {
    (&message.body, &message.key, &message.aggregate_id)
        == (&original.body, &original.key, &original.aggregate_id)
        && original.headers.iter().all(|(name, value)| message.headers.get(name) == Some(value))
}

#[async_trait]
impl Handler<ModelStore> for Billing {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.validate(message)
    }

    fn has_route(&self, event_type: Option<&str>, _: Option<&str>) -> bool {
        self.is_routed(event_type)
    }

    fn routes(&self) -> Option<Vec<RouteSummary>> {
        self.summaries()
    }

    async fn handle(&self, db: &mut Connection, message: &Message) -> Result<Handled, Failure> {
        self.call(message, None, false).await?;
        self.write(db, message).await
    }
}

#[async_trait]
impl BatchHandler<ModelStore> for Billing {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.validate(message)
    }

    fn has_route(&self, event_type: Option<&str>, _: Option<&str>) -> bool {
        self.is_routed(event_type)
    }

    fn routes(&self) -> Option<Vec<RouteSummary>> {
        self.summaries()
    }

    async fn handle(&self, db: &mut Connection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        let mut results = Vec::new();
        for message in messages {
            self.call(message, None, !results.is_empty()).await?;
            results.push(self.write(db, message).await?);
        }
        Ok(results)
    }
}

#[async_trait]
impl LeaseHandler<ModelStore> for Billing {
    type Output = ();

    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.validate(message)
    }

    fn has_route(&self, event_type: Option<&str>, _: Option<&str>) -> bool {
        self.is_routed(event_type)
    }

    fn routes(&self) -> Option<Vec<RouteSummary>> {
        self.summaries()
    }

    fn callee(&self, message: &Message) -> Option<CalleeId> {
        number_of(message).filter(|number| !is_external(*number)).map(|_| self.callee_id)
    }

    fn needs_preparation(&self, message: &Message) -> bool {
        self.callee.is_none() && number_of(message).is_some_and(is_prepared)
    }

    async fn prepare(&self, db: &mut Connection, message: &Message) -> Result<Decision, Failure> {
        db.write(format!("{PREPARED}{}", self.identify(message)?.0)).await?;
        Ok(Decision::Call)
    }

    async fn handle_batch(&self, leases: &[Lease]) -> Result<(), Failure> {
        self.call_with_batch(leases).await
    }

    async fn handle(&self, lease: &Lease) -> Result<(), Failure> {
        self.call(lease.message(), Some(lease), false).await
    }

    async fn complete(&self, db: &mut Connection, (): &(), message: &Message) -> Result<Handled, Failure> {
        self.after_write(db, message).await
    }

    fn result_without_writes(&self, (): &(), message: &Message) -> Option<Handled> {
        match self.identify(message).ok()? {
            (_, Behaviour::WriteFails | Behaviour::BreaksConnection) if self.callee.is_none() => None,
            // Some good messages keep their own transactions too.
            (number, _) if number.is_multiple_of(4) && self.callee.is_none() => None,
            (_, Behaviour::Rejected) => Some(Handled::Rejected),
            _ => Some(Handled::Applied),
        }
    }
}
