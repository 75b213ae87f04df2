//! Moves a process from the PostgreSQL broker to another without reordering a message.
//!
//! The record of a consumer on its old queue keeps it from starting on the new broker. A move deletes that record last, so an
//! interrupted one is repeated.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    Broker, BrokerError, ConfigError, Fault, Progress, Severity, Signal, SourceState, StoreError,
    Subscription, chain, inert,
};
use tokio::time::{Instant, sleep};

use super::Deployment;
use crate::control::{ConsumerControl, InstanceState};
use crate::error::ConsumerError;
use crate::failures::Scope;
use crate::failures::admin::FailureAdmin;
use crate::health::Health;
use crate::retention::ProgressStore;
use crate::store::InboxStore;

const INTERVAL: Duration = Duration::from_millis(500);

/// How often an unchanged wait is logged.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// A longer wait for the other processes is shown in the status.
const USUAL_DEPLOY: Duration = Duration::from_secs(45);

/// The steps between declaring a process's sources on a new broker and starting its consumers and relay there.
///
/// `aftercommit::Service::previous_broker` runs them. Without a service:
///
/// ```no_run
/// # use std::sync::Arc;
/// # use aftercommit_core::{Broker, Subscription};
/// # use aftercommit_inbox::{Consumer, ConsumerError, InboxStore, deployment::BrokerMove};
/// # async fn example<S: InboxStore>(store: S, consumer: Consumer<S>, old: Arc<dyn Broker>, new: Arc<dyn Broker>, orders: Subscription)
/// # -> Result<(), ConsumerError> {
/// let subscriptions = [orders.clone()];
/// if let Some(change) = BrokerMove::plan(&store, &new, Some(Arc::clone(&old)), &subscriptions).await? {
///     new.declare(&orders).await?;
///     let queues = Vec::from_iter(change.queues().map(|(_, queue)| queue.clone()));
///     if !queues.is_empty() {
///         consumer.clone().run_all(old, queues, change.drained()).await?;
///     }
///     change.finish().await?;
/// }
/// consumer.run(new, orders, aftercommit_inbox::shutdown_signal()).await
/// # }
/// ```
#[non_exhaustive]
pub struct BrokerMove {
    broker: Arc<dyn Broker>,
    subscriptions: Vec<Subscription>,
    previous: Arc<dyn Broker>,
    queues: Vec<Queue>,
    /// Down while the move needs an operator.
    signal: Signal,
    control: Option<Arc<dyn ConsumerControl>>,
    failures: Option<Arc<dyn FailureAdmin>>,
    progress: Option<Arc<dyn ProgressStore>>,
}

struct Queue {
    record: Deployment,
    /// The index of its successor among the process's subscriptions.
    index: usize,
    old: Subscription,
    new: Subscription,
    /// An operator may have deleted it.
    exists: bool,
}

impl BrokerMove {
    /// Finds the queues on the `previous` broker that these subscriptions replace. Returns `None` if there is no previous broker, or it
    /// is the current one. It changes nothing.
    ///
    /// # Errors
    /// [`ConsumerError::Config`] if a consumer has such a queue but `previous` is not its broker, or if the subscriptions cannot take
    /// its place. Any other error if a server is unavailable.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn plan<S: InboxStore>(
        store: &S,
        broker: &Arc<dyn Broker>,
        previous: Option<Arc<dyn Broker>>,
        subscriptions: &[Subscription],
    ) -> Result<Option<Self>, ConsumerError> {
        if let Some(previous) = previous.as_ref().filter(|it| it.handover().is_none()) {
            let reason = format!(
                "only a broker in PostgreSQL can be closed and drained, not {}; remove it",
                previous.product()
            );
            return Err(invalid(reason).into());
        }
        let control = store.consumer_control();
        let identity = broker.identity();
        let Some(previous) = previous.filter(|it| it.identity().differs_from(&identity)) else {
            // The consumer's start warns if the records can never be read.
            let records = match records(control.as_deref(), subscriptions).await {
                Err(error) if error.is_retryable() => return Err(error.into()),
                records => records.unwrap_or_default(),
            };
            return Ok(refuse_undrained(&records, &**broker, subscriptions).map(|()| None)?);
        };
        let mut queues = Vec::new();
        for record in records(control.as_deref(), subscriptions).await? {
            let Some((index, new)) = successor(&record, &**broker, &*previous, subscriptions)? else {
                continue;
            };
            let mut old = new.clone();
            old.source.clone_from(&record.source);
            old.bindings = record.known_bindings();
            let exists = previous.source_state(&old).await? != SourceState::Missing;
            queues.push(Queue { record, index, old, new: new.clone(), exists });
        }
        Ok(Some(Self {
            broker: Arc::clone(broker),
            subscriptions: subscriptions.to_vec(),
            previous,
            queues,
            signal: Signal::up("move to another broker"),
            control,
            failures: store.failure_admin(),
            progress: store.progress_store(),
        }))
    }

    /// Returns the subscriptions to run on the previous broker until it is [`drained`](Self::drained). Each has the index of its
    /// successor in [`plan`](Self::plan), whose handler it needs.
    pub fn queues(&self) -> impl Iterator<Item = (usize, &Subscription)> {
        self.queues.iter().filter(|queue| queue.exists).map(|queue| (queue.index, &queue.old))
    }

    /// Makes the status of these consumers on the previous broker show why the move is stuck. It does not affect their readiness.
    pub fn report_to(&self, health: &Health) {
        self.queues.iter().for_each(|queue| health.report_signal(&queue.old.source, &self.signal));
    }

    /// Returns the previous broker.
    #[must_use]
    pub const fn previous(&self) -> &Arc<dyn Broker> {
        &self.previous
    }

    /// Waits until the previous broker is closed to publishers and these queues are empty, and logs what it waits for. It lets the
    /// broker close only after the new sources have passed their checks, because other processes then begin to publish to them.
    ///
    /// # Cancel safety
    /// If cancelled, the broker may have been closed.
    pub async fn drained(&self) {
        let mut log = WaitLog::default();
        let or_error = |found: Result<_, BrokerError>| found.unwrap_or_else(|error| Some(chain(&error)));
        while let Some(reason) = or_error(self.find_refusal().await) {
            self.signal.set_down(&*reason);
            log.wait(reason).await;
        }
        self.signal.set_up();
        let began = Instant::now();
        while let Some(reason) = or_error(self.close().await) {
            if began.elapsed() > USUAL_DEPLOY {
                self.signal.set_down(format!("waiting to leave the previous broker: {reason}"));
            }
            log.wait(reason).await;
        }
        self.signal.set_up();
        while let Some(reason) = or_error(self.find_backlog().await) {
            log.wait(reason).await;
        }
    }

    async fn find_refusal(&self) -> Result<Option<String>, BrokerError> {
        for subscription in &self.subscriptions {
            let findings = self.broker.diagnose(subscription).await?;
            if let Some(finding) = findings.iter().find(|it| it.severity == Severity::Refuse) {
                return Ok(Some(format!(
                    "{} could not start on the new broker: {finding}",
                    subscription.name()
                )));
            }
        }
        Ok(None)
    }

    async fn close(&self) -> Result<Option<String>, BrokerError> {
        let Some(handover) = self.previous.handover() else { return Ok(None) };
        handover.close(&Vec::from_iter(self.queues.iter().map(|queue| queue.old.source.as_str()))).await
    }

    async fn find_backlog(&self) -> Result<Option<String>, BrokerError> {
        for Queue { old, .. } in &self.queues {
            if self.previous.source_state(old).await? == SourceState::Missing {
                continue;
            }
            // Unlike the lag, it includes delayed messages, and costs nothing for a long queue.
            let progress = self.previous.progress(old).await?;
            if !matches!(progress, Progress::Acknowledged(positions) if positions.iter().all(|it| it.lag() == 0))
            {
                return Ok(Some(format!(
                    "it is closed, and {} still has messages for {}",
                    old.source,
                    old.name()
                )));
            }
        }
        Ok(None)
    }

    /// Waits until the queues are [`drained`](Self::drained) and no instance reads them, moves their stored failures to the new sources,
    /// and lets the consumers start on the new broker. Stop this process's consumers on the previous broker first.
    ///
    /// # Errors
    /// [`ConsumerError::Store`] if the database refuses a statement. It waits for an unavailable server.
    ///
    /// # Cancel safety
    /// Cancel safe: another call moves the remaining failures.
    pub async fn finish(&self) -> Result<(), ConsumerError> {
        self.drained().await;
        let mut log = WaitLog::default();
        for queue in &self.queues {
            loop {
                match self.retire(queue).await {
                    Ok(None) => break,
                    Ok(Some(reason)) => log.wait(reason).await,
                    Err(error) if error.is_retryable() => log.wait(chain(&error)).await,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        tracing::info!(
            "this process has left the previous broker, {}; once all instances have, remove it from their settings",
            self.previous.identity()
        );
        Ok(())
    }

    /// Returns what it must wait for.
    async fn retire(&self, Queue { record, old, new, .. }: &Queue) -> Result<Option<String>, StoreError> {
        let Some(control) = &self.control else { return Ok(None) };
        // Stored failures belong to a source's name, so under the same name they are in place already.
        if old.source != new.source {
            let instances = unless_inaccessible(control.instances(Some(&old.consumer)).await)?;
            let mut readers = instances
                .iter()
                .filter(|it| it.source == old.source && it.state != InstanceState::Unresponsive);
            if let Some(reader) = readers.next() {
                return Ok(Some(format!("the instance {} still reads {}", reader.process(), old.source)));
            }
            self.move_failures(old, new).await?;
            if let Some(facts) = control.facts() {
                unless_inaccessible(facts.forget_source(&old.consumer, &old.source).await)?;
            }
        }
        if let Some(progress) = &self.progress {
            unless_inaccessible(progress.forget(&old.consumer, &record.broker, &old.source).await)?;
        }
        // Between two brokers in PostgreSQL, another instance may have replaced the record with that of its new source.
        let Some(deployments) = control.deployments() else { return Ok(None) };
        let previous = self.previous.identity();
        let is_old =
            |it: &Deployment| it.is_of(old, &record.broker) && !it.broker_identity().differs_from(&previous);
        if deployments.all().await?.iter().any(is_old) {
            deployments.forget(record).await?;
        }
        Ok(None)
    }

    async fn move_failures(&self, old: &Subscription, new: &Subscription) -> Result<(), StoreError> {
        let Some(failures) = &self.failures else { return Ok(()) };
        let mut after = 0;
        let mut moved = 0;
        loop {
            let rows = failures.move_rows(&Scope::of(old), &Scope::of(new), after).await?;
            let Some(last) = rows.last() else { return Ok(()) };
            after = *last;
            moved += rows.len();
            tracing::info!(
                "moved {moved} stored failures of {} from {} to {}",
                new.name(),
                old.source,
                new.source
            );
        }
    }
}

impl std::fmt::Debug for BrokerMove {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BrokerMove").field("previous", &self.previous.identity()).finish_non_exhaustive()
    }
}

#[derive(Default)]
struct WaitLog(Option<(String, Instant)>);

impl WaitLog {
    async fn wait(&mut self, reason: String) {
        let is_known =
            self.0.as_ref().is_some_and(|(known, at)| *known == reason && at.elapsed() < REPORT_INTERVAL);
        if !is_known {
            tracing::warn!("waiting to leave the previous broker: {}", inert(&reason));
            self.0 = Some((reason, Instant::now()));
        }
        sleep(INTERVAL).await;
    }
}

/// A process without consumers needs no access to the records.
async fn records(
    control: Option<&dyn ConsumerControl>,
    subscriptions: &[Subscription],
) -> Result<Vec<Deployment>, StoreError> {
    match control.and_then(ConsumerControl::deployments) {
        Some(store) if !subscriptions.is_empty() => store.all().await,
        _ => Ok(Vec::new()),
    }
}

/// These tables are optional.
fn unless_inaccessible<T: Default>(result: Result<T, StoreError>) -> Result<T, StoreError> {
    match result {
        Err(error) if error.fault() == Fault::Schema => Ok(T::default()),
        result => result,
    }
}

/// Returns the subscription that replaces a recorded queue, and its index.
fn successor<'a>(
    record: &Deployment,
    broker: &dyn Broker,
    previous: &dyn Broker,
    subscriptions: &'a [Subscription],
) -> Result<Option<(usize, &'a Subscription)>, ConfigError> {
    let identity = broker.identity();
    let mut successors = subscriptions.iter().enumerate().filter(|(_, it)| record.precedes(it, &identity));
    let Some((index, new)) = successors.next() else { return Ok(None) };
    let queue =
        format!("{} has read {} on {}", new.name(), inert(&record.source), inert(record.broker_identity()));
    if record.broker_identity().differs_from(&previous.identity()) {
        return Err(invalid(format!("{queue}, not on {}; correct its URL", previous.identity())));
    }
    if let Some((_, other)) = successors.next() {
        return Err(invalid(format!(
            "{queue}, whose stored failures cannot be divided between {} and {}; give each topic its own queue before the move",
            new.source, other.source
        )));
    }
    if new.has_failures_at_broker() {
        return Err(invalid(format!(
            "{queue}, with failures in the database; keep them there with Subscription::failures_in_database, or with \
             failures = \"database\" in a config file"
        )));
    }
    Ok(Some((index, new)))
}

/// Refuses subscriptions whose messages could overtake those in their consumer's queue on another broker.
pub(super) fn refuse_undrained(
    records: &[Deployment],
    broker: &dyn Broker,
    subscriptions: &[Subscription],
) -> Result<(), ConfigError> {
    let identity = broker.identity();
    let Some(record) =
        records.iter().find(|record| subscriptions.iter().any(|it| record.precedes(it, &identity)))
    else {
        return Ok(());
    };
    let reason = format!(
        "{} has read {} on {}, which may still have messages that must precede those on {identity}; pass that broker's URL to \
         Service::previous_broker, or set previous_broker in the config file. To abandon that queue, run `aftercommit inbox forget`",
        inert(&record.consumer),
        inert(&record.source),
        inert(record.broker_identity()),
    );
    Err(ConfigError::Invalid { what: "the change of broker", reason })
}

const fn invalid(reason: String) -> ConfigError {
    ConfigError::Invalid { what: "the previous broker", reason }
}
