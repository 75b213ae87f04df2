//! Moves a process from the PostgreSQL broker to another without reordering a message.
//!
//! The record of a consumer on its old queue keeps it from starting on the new broker. A move deletes that record last, so an
//! interrupted one is repeated.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{Progress, chain, inert};
use aftercommit_core::{
    Broker, BrokerError, ConfigError, Severity, Signal, SourceState, StoreError, Subscription,
};
use tokio::time::{Instant, sleep};

use super::Deployment;
use super::replacement::{Replacement, replaced_queues};
use crate::Running;
use crate::control::{ConsumerControl, InstanceState};
use crate::dead_letters::stored::FailureAdmin;
use crate::error::ConsumerError;
use crate::failures::Scope;
use crate::retention::RetentionStore;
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
/// # async fn example<S: InboxStore + Clone>(store: S, consumer: Consumer<S>, old: Arc<dyn Broker>, new: Arc<dyn Broker>, orders: Subscription)
/// # -> Result<(), ConsumerError> {
/// use aftercommit_inbox::shutdown_signal;
///
/// if let Some(change) = BrokerMove::plan(&store, &new, Some(Arc::clone(&old)), &[orders.clone()]).await? {
///     new.declare(&orders).await?;
///     let draining = match change.queues().next() {
///         Some((_, queue)) => Some(consumer.clone().start(old, queue.clone()).await?),
///         None => None,
///     };
///     if !change.run(draining, shutdown_signal(), || ()).await? {
///         return Ok(());
///     }
/// }
/// consumer.run(new, orders, shutdown_signal()).await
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
    control: Arc<dyn ConsumerControl>,
    failures: Arc<dyn FailureAdmin>,
    progress: Arc<dyn RetentionStore>,
}

struct Queue {
    record: Deployment,
    /// The index of its successor among the process's subscriptions.
    index: usize,
    old: Subscription,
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
    pub async fn plan<S: InboxStore + Clone>(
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
            return Err(ConfigError::Invalid { what: "the previous broker", reason }.into());
        }
        let control = store.consumer_control();
        let identity = broker.identity();
        let previous = previous.filter(|it| it.identity().differs_from(&identity));
        let records = control.deployments().await?;
        let Some(previous) = previous else {
            replaced_queues(&records, subscriptions, &identity, None)?;
            return Ok(None);
        };
        let mut queues = Vec::new();
        for Replacement { queue: record, successor: index } in
            replaced_queues(&records, subscriptions, &identity, Some(&previous.identity()))?
        {
            let mut old = subscriptions[index].clone();
            old.source.clone_from(&record.source);
            old.bindings = record.known_bindings();
            old.is_draining = true;
            let exists = previous.source_state(&old).await? != SourceState::Missing;
            queues.push(Queue { record: record.clone(), index, old, exists });
        }
        Ok(Some(Self {
            broker: Arc::clone(broker),
            subscriptions: subscriptions.to_vec(),
            previous,
            queues,
            signal: Signal::up("move to another broker"),
            control,
            failures: store.failure_admin(),
            progress: Arc::new(store.clone()),
        }))
    }

    /// Returns the subscriptions to run on the previous broker during [`run`](Self::run). Each has the index of its
    /// successor in [`plan`](Self::plan), whose handler it needs.
    pub fn queues(&self) -> impl Iterator<Item = (usize, &Subscription)> {
        self.queues.iter().filter(|queue| queue.exists).map(|queue| (queue.index, &queue.old))
    }

    /// Returns the previous broker.
    #[must_use]
    pub const fn previous(&self) -> &Arc<dyn Broker> {
        &self.previous
    }

    /// Runs the `consumers` of the [`queues`](Self::queues) until the previous broker is closed and those are empty, calls `on_stop`,
    /// and shuts them down. It then moves their stored failures to the new sources. It logs what it waits for.
    ///
    /// Returns whether the consumers may start on the new broker. They may not if `shutdown` was ready first.
    ///
    /// # Errors
    /// [`ConsumerError`] if a consumer fails, or the database refuses a statement. It waits for an unavailable server.
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background. Another move takes the remaining steps.
    pub async fn run(
        &self,
        consumers: Option<Running>,
        shutdown: impl Future<Output = ()> + Send,
        on_stop: impl FnOnce() + Send,
    ) -> Result<bool, ConsumerError> {
        let mut shutdown = pin!(shutdown);
        let mut is_drained = false;
        let until = async {
            tokio::select! {
                biased;
                () = &mut shutdown => {}
                () = self.drained() => is_drained = true,
            }
            on_stop();
        };
        if let Some(consumers) = consumers {
            for (_, queue) in self.queues() {
                consumers.health().report_signal(&queue.source, &self.signal);
            }
            consumers.until(until).await?;
        } else {
            until.await;
        }
        if !is_drained {
            return Ok(false);
        }
        tokio::select! {
            biased;
            () = shutdown => Ok(false),
            finished = self.finish() => Ok(finished.map(|()| true)?),
        }
    }

    /// The broker may close only after the new sources have passed their checks, because other processes then publish to them.
    async fn drained(&self) {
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

    async fn finish(&self) -> Result<(), StoreError> {
        let mut log = WaitLog::default();
        for queue in &self.queues {
            loop {
                match self.retire(queue).await {
                    Ok(None) => break,
                    Ok(Some(reason)) => log.wait(reason).await,
                    Err(error) if error.is_retryable() => log.wait(chain(&error)).await,
                    Err(error) => return Err(error),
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
    async fn retire(&self, Queue { record, index, old, .. }: &Queue) -> Result<Option<String>, StoreError> {
        let new = &self.subscriptions[*index];
        let control = &self.control;
        // Stored failures belong to a source's name, so under the same name they are in place already.
        if old.source != new.source {
            let instances = control.instances(Some(&old.consumer)).await?;
            let mut readers = instances
                .iter()
                .filter(|it| it.source == old.source && it.state != InstanceState::Unresponsive);
            if let Some(reader) = readers.next() {
                return Ok(Some(format!("the instance {} still reads {}", reader.process(), old.source)));
            }
            self.move_failures(old, new).await?;
            control.forget_source(&old.consumer, &old.source).await?;
        }
        self.progress.forget_progress(&old.consumer, &record.broker, &old.source).await?;
        let identity = self.broker.identity();
        let is_on_previous = |it: &Deployment| it.is_of(new, &identity.kind) && it.precedes(new, &identity);
        if !record.is_of(new, &identity.kind) {
            // Without a service, the new source may have no record yet.
            let mut successor = Deployment::announced(new, &identity);
            successor.replace_queue(record);
            control.add_deployment(&successor).await?;
            control.forget_deployment(record).await?;
        } else if control.deployments().await?.iter().any(is_on_previous) {
            // The same queue in another database has the same record, which another instance may have updated.
            control
                .replace_deployment(&Deployment { broker_names: identity.names, ..record.clone() })
                .await?;
        }
        Ok(None)
    }

    async fn move_failures(&self, old: &Subscription, new: &Subscription) -> Result<(), StoreError> {
        let mut after = 0;
        let mut moved = 0;
        loop {
            let rows = self.failures.hand_over_rows(&Scope::of(old), &Scope::of(new), after).await?;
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
