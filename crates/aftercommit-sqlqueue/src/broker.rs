use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::Progress;
use aftercommit_core::driver::sqlite::{version_finding, warn_if_outdated};
use aftercommit_core::{
    Binding, BoxFuture, Broker, BrokerError, BrokerIdentity, Destination, Finding, History, Message,
    Outgoing, Publisher, Source, SourceState, Subscription,
};
use aftercommit_queue::topology::{self, missing};
use aftercommit_queue::{Mode, QueuePublisher, QueueSource};
use async_trait::async_trait;

use crate::client::File;
use crate::client::table::{self, Declare, Depth, Erase, Retire, Unbind};
use crate::config::Config;
use crate::error::PRODUCT;
use crate::readers::Readers;
use crate::storage::{FileQueue, FileWriter};

/// A [`Broker`] backed by an SQLite file.
#[derive(Clone, Debug)]
pub struct SqlQueue {
    config: Arc<Config>,
    file: Arc<File>,
}

/// Opens the queue file, creating it and its tables if necessary. Any number of processes may do so concurrently.
///
/// # Errors
/// Each error names the path and the fix.
/// - [`BrokerError::Unreachable`] if the file cannot be opened or is locked.
/// - [`BrokerError::Denied`] if the file or its directory is read-only.
/// - [`BrokerError::Topology`] if the file is damaged or has a newer schema version.
///
/// # Cancel safety
/// Cancel safe, but the file may already have been created.
pub async fn connect(config: Config) -> Result<Arc<dyn Broker>, BrokerError> {
    Ok(Arc::new(SqlQueue::connect(config).await?))
}

impl SqlQueue {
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
            let file = File::open(&config).await?;
            let queue = Self { config: Arc::new(config), file };
            warn_if_outdated(&queue.sqlite_version().await?);
            Ok(queue)
        })
    }

    /// Whether the file exists and is a queue file. Unlike [`connect`], this creates and changes nothing.
    ///
    /// # Errors
    /// See [`connect`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn exists(config: &Config) -> Result<bool, BrokerError> {
        Ok(config.path().exists() && crate::client::has_tables(config.path(), config.busy_timeout).await?)
    }

    /// Counts the messages in a queue, for tests and tools.
    ///
    /// # Errors
    /// [`BrokerError::Topology`] if the queue does not exist; otherwise see [`connect`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn depth(&self, queue: &str) -> Result<Depth, BrokerError> {
        let name = queue.to_owned();
        let depth =
            self.file.read(move |conn| Box::pin(async move { table::depth(conn, &name).await })).await?;
        depth.ok_or_else(|| missing(queue))
    }

    #[cfg(test)]
    pub(crate) const fn file(&self) -> &Arc<File> {
        &self.file
    }

    async fn sqlite_version(&self) -> Result<String, BrokerError> {
        let query = sqlx::query_scalar("SELECT sqlite_version()");
        Ok(self.file.read(|conn| Box::pin(query.fetch_one(conn))).await?)
    }

    async fn open(
        &self,
        queue: &str,
        subscription: &Subscription,
        mode: Mode,
    ) -> Result<Box<dyn Source>, BrokerError> {
        let settings = &self.config.settings;
        let storage = FileQueue::new(Arc::clone(&self.file), queue, settings.poll);
        storage.status().await?.ok_or_else(|| missing(queue))?;
        // Delivery does not depend on the lock, so a full disk must not prevent it.
        let reader_lock = Readers::new(self.file.path(), queue).add().inspect_err(|error| {
            tracing::warn!(
                %error,
                "failed to lock a file in {}-readers, so an instance of another database is not refused this queue; \
                 let this user write to that folder",
                self.file.path().display()
            );
        });
        let reader_lock = Box::new(reader_lock.ok());
        Ok(Box::new(QueueSource::open(Arc::new(storage), settings, queue, subscription, mode, reader_lock)))
    }
}

#[async_trait]
impl Broker for SqlQueue {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    fn identity(&self) -> BrokerIdentity {
        let path = self.config.path().canonicalize();
        BrokerIdentity::new(PRODUCT, path.iter().map(|path| path.display().to_string()).collect())
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        let declare = Declare {
            source: subscription.source.clone(),
            dead_letters: subscription
                .has_failures_at_broker()
                .then(|| topology::dead_letter_queue(subscription)),
            bindings: subscription.bindings.clone(),
        };
        Ok(self.file.write(declare).await?)
    }

    async fn unbind(&self, subscription: &Subscription, binding: &Binding) -> Result<(), BrokerError> {
        Ok(self.file.write(Unbind { queue: subscription.source.clone(), binding: binding.clone() }).await?)
    }

    async fn retire(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        let dead_letters = topology::dead_letter_queue(subscription);
        Ok(self.file.write(Retire { source: subscription.source.clone(), dead_letters }).await?)
    }

    async fn erase(&self, key: &str, is_dry_run: bool) -> Result<Option<u64>, BrokerError> {
        let key = key.to_owned();
        let count = if is_dry_run {
            self.file.read(move |conn| Box::pin(async move { table::count_key(conn, &key).await })).await?
        } else {
            self.file.write(Erase { key }).await?
        };
        Ok(Some(count))
    }

    async fn has_readers(&self, subscription: &Subscription) -> Result<Option<bool>, BrokerError> {
        if self.source_state(subscription).await? == SourceState::Missing {
            return Ok(Some(false));
        }
        // The file system may have no locks, or this user no access to them.
        Ok(Readers::new(self.file.path(), &subscription.source).exist().ok())
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        let wanted = subscription.clone();
        let found =
            self.file.read(move |conn| Box::pin(async move { table::inspect(conn, &wanted).await })).await?;
        let mut findings = topology::findings(subscription, &found);
        if self.file.read(|conn| Box::pin(table::has_other_tables(conn))).await? {
            findings.push(Finding::warn(
                "the queue file",
                "the file contains other tables: their writers and the queue's block each other",
                "give the queue a file of its own",
            ));
        }
        Ok(findings)
    }

    async fn diagnose(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        let mut findings = self.check(subscription).await?;
        findings.extend(version_finding(&self.sqlite_version().await?));
        Ok(findings)
    }

    async fn source_state(&self, subscription: &Subscription) -> Result<SourceState, BrokerError> {
        let name = subscription.source.clone();
        let status =
            self.file.read(move |conn| Box::pin(async move { table::status(conn, &name).await })).await?;
        Ok(status.map_or(SourceState::Missing, |_| SourceState::Present))
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        let mode = if subscription.requires_order { Mode::Ordered } else { Mode::Competing };
        self.open(&subscription.source, subscription, mode).await
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        // Checks only that the file is readable. The first write happens on publish.
        self.file.read(|conn| Box::pin(async move { table::version(conn).await })).await?;
        let settings = self.config.settings;
        let writer = FileWriter { file: Arc::clone(&self.file), deadline: settings.publish_deadline };
        Ok(Box::new(QueuePublisher::new(Arc::new(writer), settings)))
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        // The default exchange routes to any queue by name. Delayed retries use the queue's native delay instead.
        after
            .is_zero()
            .then(|| Outgoing::new(Destination::new("").with_routing_key(&*subscription.source), message))
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        topology::dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.open(&topology::dead_letter_queue(subscription), subscription, Mode::DeadLetters).await
    }

    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        let depth = self.depth(&subscription.source).await?;
        Ok(Some(depth.ready + depth.unsettled))
    }

    async fn progress(&self, subscription: &Subscription) -> Result<Progress, BrokerError> {
        let name = subscription.source.clone();
        let position =
            self.file.read(move |conn| Box::pin(async move { table::position(conn, &name).await })).await?;
        Ok(Progress::Acknowledged(vec![position.ok_or_else(|| missing(&subscription.source))?]))
    }

    async fn replay_window(&self, _: &Subscription) -> Result<Option<Duration>, BrokerError> {
        Ok(Some(Duration::ZERO))
    }

    async fn history(&self, _: &Subscription) -> Result<History, BrokerError> {
        Ok(History::None)
    }
}
