//! The broker's handle.

use std::sync::{Arc, Weak};
use std::time::Duration;

use aftercommit_core::driver::Progress;
use aftercommit_core::driver::handover::Handover;
use aftercommit_core::{
    Binding, BoxFuture, Broker, BrokerError, BrokerIdentity, Finding, History, Publisher, Severity, Source,
    SourceState, StoreError, Subscription,
};
use aftercommit_queue::topology::{findings, missing};
use aftercommit_queue::{Mode, PREFETCH, QueuePublisher, QueueSource, QueueStorage, Settings};
use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::client::Client;
use super::handover::{CLOSED, REOPEN, Registration};
use super::leased::LeasedQueue;
use super::owned::OwnedQueue;
use super::publisher::BatchWriter;
use super::queue::Queue;
use super::schema::State;
use super::{Config, PRODUCT, erase, error, handover, readers, retire, schema, topology};
use crate::liveness::LockId;

/// A [`Broker`] in PostgreSQL. Clones share their connections.
#[derive(Clone)]
#[non_exhaustive]
pub struct PgQueue(Arc<Shared>);

struct Shared {
    client: Arc<Client>,
    settings: Settings,
    /// Known once the tables have been read.
    id: Mutex<Option<String>>,
    writer: tokio::sync::Mutex<Weak<BatchWriter>>,
    /// Counting a long queue is slow, so counts take turns and leave the other connections to the leases.
    counting: tokio::sync::Mutex<()>,
    /// When the server's settings and the privileges last had no finding.
    verified_at: Mutex<Option<Instant>>,
}

/// A relay checks each consumer's route every few seconds, and those checks have the server in common.
const SERVER_CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// Connects to the server. It creates nothing: [`Broker::declare`] or [`PgQueue::migrate`] creates the tables.
///
/// # Errors
/// - [`BrokerError::Unreachable`] if the server is unavailable.
/// - [`BrokerError::Denied`] if it refuses the login, or the role may not read the tables.
/// - [`BrokerError::Topology`] if the tables have a newer version.
///
/// # Cancel safety
/// Cancel safe: a dropped future leaves no connection open.
pub async fn connect(config: Config) -> Result<Arc<dyn Broker>, BrokerError> {
    Ok(Arc::new(PgQueue::connect(config).await?))
}

impl PgQueue {
    /// Like [`connect`], but returns the concrete type.
    ///
    /// # Errors
    /// See [`connect`].
    ///
    /// # Cancel safety
    /// See [`connect`].
    pub async fn connect(config: Config) -> Result<Self, BrokerError> {
        Self::connect_boxed(config).await
    }

    fn connect_boxed(config: Config) -> BoxFuture<'static, Result<Self, BrokerError>> {
        Box::pin(async move {
            let queue = Self(Arc::new(Shared {
                client: Arc::new(Client::connect(&config).await?),
                settings: config.settings,
                id: Mutex::default(),
                writer: tokio::sync::Mutex::default(),
                verified_at: Mutex::default(),
                counting: tokio::sync::Mutex::default(),
            }));
            queue.state().await?;
            Ok(queue)
        })
    }

    /// Creates or upgrades the broker's tables, and returns whether it had to. Several processes may call it at once.
    ///
    /// # Errors
    /// As [`connect`], and [`BrokerError::Denied`] if the role may not create them. A failed migration changes nothing.
    ///
    /// # Cancel safety
    /// A dropped future has created all the tables or none.
    pub async fn migrate(&self) -> Result<bool, BrokerError> {
        if self.is_migrated().await? {
            return Ok(false);
        }
        self.checked(schema::migrate(self.client()).await)?;
        self.state().await.map(|_| true)
    }

    fn client(&self) -> &Arc<Client> {
        &self.0.client
    }

    fn checked<T>(&self, result: Result<T, StoreError>) -> Result<T, BrokerError> {
        result.map_err(|error| self.client().failed(error))
    }

    /// [`checked`](Self::checked) for the first statements of a process. If a privilege is missing, the error has the GRANT.
    async fn checked_at_startup<T: Send>(&self, result: Result<T, StoreError>) -> Result<T, BrokerError> {
        let lacks_privilege = result.as_ref().is_err_and(error::lacks_privilege);
        if lacks_privilege && let Some(grant) = schema::missing_grant(self.client()).await {
            return Err(error::missing_privileges(self.client().address(), &grant));
        }
        self.checked(result)
    }

    async fn state(&self) -> Result<Option<State>, BrokerError> {
        let state = schema::state(self.client()).await;
        let state = self.checked_at_startup(state).await?;
        *self.0.id.lock() = state.as_ref().map(|state| state.id.clone());
        Ok(state)
    }

    async fn is_migrated(&self) -> Result<bool, BrokerError> {
        Ok(self.state().await?.is_some_and(|state| state.is_current))
    }

    fn refusal(&self, reason: String) -> BrokerError {
        BrokerError::Topology {
            place: format!("{PRODUCT} at {}", self.client().address()),
            reason,
            source: None,
        }
    }

    /// Checks what all queues share. A clean result is reused for [`SERVER_CHECK_INTERVAL`].
    async fn server_findings(&self) -> Result<Vec<Finding>, BrokerError> {
        if self.0.verified_at.lock().is_some_and(|at| at.elapsed() < SERVER_CHECK_INTERVAL) {
            return Ok(Vec::new());
        }
        let place = format!("{PRODUCT} at {}", self.client().address());
        let Some(state) = self.state().await? else {
            return Ok(vec![Finding::refuse(place, "the broker's tables do not exist", error::MIGRATE)]);
        };
        // Not a refusal, because a moving consumer still drains its queue.
        let mut findings = Vec::from_iter(state.is_closed.then(|| Finding::warn(place, CLOSED, REOPEN)));
        findings.extend(self.checked(schema::findings(self.client()).await)?);
        *self.0.verified_at.lock() = findings.is_empty().then(Instant::now);
        Ok(findings)
    }

    /// A relay without required consumers checks nothing itself.
    async fn check_publishing(&self) -> Result<(), BrokerError> {
        let Some(state) = self.state().await? else { return Ok(()) };
        if state.is_closed {
            return Err(self.refusal(format!("{CLOSED}; {REOPEN}")));
        }
        let findings = self.checked(schema::findings(self.client()).await)?;
        let refused = findings.iter().find(|finding| finding.severity == Severity::Refuse);
        refused.map_or(Ok(()), |finding| Err(self.refusal(finding.to_string())))
    }
}

#[async_trait]
impl Broker for PgQueue {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    fn identity(&self) -> BrokerIdentity {
        let id = self.0.id.lock().clone();
        BrokerIdentity::new(PRODUCT, std::iter::once(self.client().address()).chain(id).collect())
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        if subscription.migrates_broker {
            self.migrate().await?;
        } else if !self.is_migrated().await? {
            let reason = "the broker's tables are missing or from an earlier release, and migrating is disabled; run \
                `aftercommit migrate --broker URL`, or the script of `aftercommit migrate --print pgqueue`";
            return Err(self.refusal(reason.to_owned()));
        }
        let declared = topology::declare(self.client(), subscription).await;
        self.checked_at_startup(declared).await
    }

    async fn unbind(&self, subscription: &Subscription, binding: &Binding) -> Result<(), BrokerError> {
        self.checked(retire::unbind(self.client(), &subscription.source, binding).await)
    }

    async fn retire(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        self.checked(retire::retire(self.client(), &subscription.source).await)
    }

    async fn erase(&self, key: &str, is_dry_run: bool) -> Result<Option<u64>, BrokerError> {
        self.checked(erase::erase(self.client(), key, is_dry_run).await).map(Some)
    }

    async fn has_readers(&self, subscription: &Subscription) -> Result<Option<bool>, BrokerError> {
        self.checked(readers::exist(self.client(), &subscription.source).await)
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        let mut all =
            findings(subscription, &self.checked(topology::inspect(self.client(), subscription).await)?);
        if !all.is_empty() {
            // The cause may be that the tables are gone.
            *self.0.verified_at.lock() = None;
        }
        all.extend(self.server_findings().await?);
        Ok(all)
    }

    async fn source_state(&self, subscription: &Subscription) -> Result<SourceState, BrokerError> {
        let found = self.checked(topology::inspect(self.client(), subscription).await)?;
        Ok(if found.source { SourceState::Present } else { SourceState::Missing })
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        let name = &subscription.source;
        let client = self.client();
        let settings = self.0.settings;
        let reader_lock = readers::add(client, name);
        let liveness_lock = Arc::new(client.wake_ups.listener().liveness_lock(LockId::random()));
        let queue = Queue::new(client, name, settings, &liveness_lock);
        if !self.checked(queue.check().await)? {
            return Err(missing(name));
        }
        liveness_lock.wait_for_attempt().await;
        let (storage, mode): (Arc<dyn QueueStorage>, _) = if subscription.requires_order {
            (Arc::new(OwnedQueue::new(queue, subscription.prefetch.unwrap_or(PREFETCH))), Mode::Owned)
        } else {
            (Arc::new(LeasedQueue::new(queue)), Mode::Competing)
        };
        let locks = Box::new((reader_lock, liveness_lock));
        Ok(Box::new(QueueSource::open(storage, &settings, name, subscription, mode, locks)))
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        self.check_publishing().await?;
        let mut shared = self.0.writer.lock().await;
        let writer = if let Some(writer) = shared.upgrade().filter(|writer| writer.is_running()) {
            writer
        } else {
            let registration = self.checked(Registration::begin(self.client()).await)?;
            Arc::new(BatchWriter::spawn(
                Arc::clone(self.client()),
                registration,
                self.0.settings.publish_deadline,
            ))
        };
        *shared = Arc::downgrade(&writer);
        Ok(Box::new(QueuePublisher::new(writer, self.0.settings)))
    }

    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        const NOT_DELAYED: &str = "token IS NOT NULL OR visible_at <= now()";
        let client = self.client();
        // The idle queues of a process share this statement.
        if self.checked(client.idle_polls.has_messages(client, &subscription.source).await)? == Some(false) {
            return Ok(Some(0));
        }
        let _turn = self.0.counting.lock().await;
        let count = self.checked(topology::count(client, &subscription.source, NOT_DELAYED).await)?;
        count.ok_or_else(|| missing(&subscription.source)).map(Some)
    }

    async fn progress(&self, subscription: &Subscription) -> Result<Progress, BrokerError> {
        let position = self.checked(topology::position(self.client(), &subscription.source).await)?;
        Ok(Progress::Acknowledged(vec![position.ok_or_else(|| missing(&subscription.source))?]))
    }

    async fn replay_window(&self, _: &Subscription) -> Result<Option<Duration>, BrokerError> {
        Ok(Some(Duration::ZERO))
    }

    async fn history(&self, _: &Subscription) -> Result<History, BrokerError> {
        Ok(History::None)
    }

    fn handover(&self) -> Option<&dyn Handover> {
        Some(self)
    }
}

#[async_trait]
impl Handover for PgQueue {
    async fn close(&self, queues: &[&str]) -> Result<Option<String>, BrokerError> {
        *self.0.verified_at.lock() = None;
        self.checked(handover::close(self.client(), queues).await)
    }
}

impl std::fmt::Debug for PgQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PgQueue").field("address", &self.client().address()).finish_non_exhaustive()
    }
}
