//! Decides which storage a `dlq` command uses, and opens it.

use std::time::Duration;

use aftercommit::admin::Admin;
use aftercommit::core::FailureStorage;
use aftercommit::inbox::dead_letters::{DeadLetterFilter, DeadLetters, Query, State};
use aftercommit::inbox::driver::admin::Role;
use aftercommit::inbox::driver::deployment::{Deployment, Stage};
use aftercommit::{RetryPolicy, Subscription};
use aftercommit_diagnostics::command::CommandError;
use tokio_util::sync::CancellationToken;

use crate::args::SelectionArgs;
use crate::config::{Config, broker_url, database_url};
use crate::consumer::known;
use crate::database::{Access, Database, Purpose, connect_to_broker};
use crate::inbox::error::LABEL;
use crate::interrupt::unless_stopped;
use crate::table::counted;

pub(super) struct Target<'a> {
    pub(super) args: &'a SelectionArgs,
    pub(super) stop: &'a CancellationToken,
    pub(super) is_database: bool,
    /// What the command needs in the database.
    role: Role,
    config: Option<Config>,
    /// Without [its own config file](Self::own_config), the recorded subscriptions that the options select.
    recorded: Vec<Deployment>,
    /// Set if `--source` names a topic of the config file.
    topic_source: Option<String>,
}

impl<'a> Target<'a> {
    pub(super) async fn new(
        args: &'a SelectionArgs,
        role: Role,
        stop: &'a CancellationToken,
    ) -> Result<Self, CommandError> {
        let config = args.connection.load_for(args.broker.as_deref())?;
        let mut target =
            Self { args, stop, is_database: false, role, config, recorded: Vec::new(), topic_source: None };
        if target.own_config().is_none() {
            target.recorded = target.read_records(args.consumer.as_deref(), args.source.as_deref()).await?;
        } else {
            target.resolve_topics().await?;
            target.topic_source = target.find_topic_source().await?;
        }
        let storage = match (args.failures, target.own_config()) {
            (Some(storage), _) => storage,
            (None, Some(config)) => target.storage_of(config).await?,
            (None, None) => target.infer_storage()?,
        };
        target.is_database = storage == FailureStorage::Database;
        Ok(target)
    }

    async fn resolve_topics(&mut self) -> Result<(), CommandError> {
        let Ok(Some(url)) = self.database_url() else { return Ok(()) };
        let Some(config) = &mut self.config else { return Ok(()) };
        let store = self.args.store.with_config(Some(config));
        unless_stopped(self.stop, "the database", config.resolve_by_record(&url, &store)).await
    }

    /// A name under which the consumer has read a source keeps that meaning, because its stored messages may remain.
    async fn find_topic_source(&self) -> Result<Option<String>, CommandError> {
        let (Some(config), Some(name)) = (self.own_config(), &self.args.source) else { return Ok(None) };
        let selected = config.select_source(name).filter(|it| config.knows_sources() && it.source != *name);
        let Some(subscription) = selected else { return Ok(None) };
        let records = self.read_records(Some(subscription.consumer.as_str()), None).await?;
        let was_source = records.iter().any(|record| record.source == *name || record.has_read(name));
        Ok((!was_source).then(|| subscription.source.clone()))
    }

    async fn read_records(
        &self,
        consumer: Option<&str>,
        source: Option<&str>,
    ) -> Result<Vec<Deployment>, CommandError> {
        let Ok(Some(url)) = self.database_url() else { return Ok(Vec::new()) };
        let store = self.args.store.with_config(self.config.as_ref());
        let read = known::deployments(&url, &store, consumer, source);
        self.wait_for_database(async { Ok(read.await) }).await
    }

    /// The config file, unless `--consumer` is not its stored name. The file then only gives the URLs, and the record the rest.
    fn own_config(&self) -> Option<&Config> {
        let config = self.config.as_ref()?;
        let stored_name = config.first().consumer.as_str();
        self.args.consumer.as_deref().is_none_or(|consumer| consumer == stored_name).then_some(config)
    }

    /// A file that states no storage does not move a consumer's failures away from the broker, so its dead letters are still there.
    async fn storage_of(&self, config: &Config) -> Result<FailureStorage, CommandError> {
        let first = config.first();
        if first.states_failures() {
            return Ok(first.failures);
        }
        let records = self.read_records(Some(first.consumer.as_str()), self.source_option()).await?;
        let is_at_broker = records.iter().any(|record| {
            let is_current = config.subscriptions.iter().any(|it| it.source == record.source);
            is_current && record.stage == Stage::Started && record.failures() == FailureStorage::Broker
        });
        Ok(if is_at_broker { FailureStorage::Broker } else { first.failures })
    }

    /// Chooses the storage of a consumer without a config file.
    fn infer_storage(&self) -> Result<FailureStorage, CommandError> {
        let args = self.args;
        if self.shared(Deployment::failures) == Some(FailureStorage::Database) {
            return Ok(FailureStorage::Database);
        }
        // With all that the broker needs, --database only names the inbox.
        let is_named = args.consumer.is_some() && (args.source.is_some() || self.recorded.len() == 1);
        let has_broker =
            args.broker.is_some() || (is_named && broker_url(None, self.config.as_ref())?.is_some());
        let has_database = !has_broker && self.database_url()?.is_some();
        Ok(if has_database { FailureStorage::Database } else { FailureStorage::Broker })
    }

    /// Returns what all recorded subscriptions have in common.
    fn shared<'s, T: PartialEq>(&'s self, part: fn(&'s Deployment) -> T) -> Option<T> {
        let first = part(self.recorded.first()?);
        self.recorded.iter().all(|record| part(record) == first).then_some(first)
    }

    /// The record only translates a name in a database, where an omitted option selects all. A broker needs both names.
    fn name<'s>(&'s self, option: Option<&'s str>, part: fn(&'s Deployment) -> &'s str) -> Option<&'s str> {
        self.shared(part).filter(|_| option.is_some() || !self.is_database).or(option)
    }

    pub(super) fn consumer(&self) -> Option<&str> {
        let name = self.name(self.args.consumer.as_deref(), |record| &record.consumer);
        name.or_else(|| Some(self.config.as_ref()?.first().consumer.as_str()))
    }

    pub(super) fn source(&self) -> Option<&str> {
        let name = self.name(self.source_option(), |record| &record.source);
        name.or_else(|| self.own_config()?.only_source())
    }

    /// `--source`, where a topic of the config file stands for its source.
    fn source_option(&self) -> Option<&str> {
        self.topic_source.as_deref().or(self.args.source.as_deref())
    }

    /// Those of the config file.
    pub(super) fn subscriptions(&self) -> &[Subscription] {
        self.own_config().filter(|config| config.knows_sources()).map_or(&[], |config| &config.subscriptions)
    }

    pub(super) fn retention(&self) -> Option<Duration> {
        match self.own_config() {
            Some(config) => config.retention,
            // `None` is less than any time.
            None => self.recorded.iter().map(|record| record.retention).min()?,
        }
    }

    /// The storage's name in JSON.
    pub(super) const fn storage(&self) -> &'static str {
        if self.is_database { "database" } else { "broker" }
    }

    pub(super) fn query(&self, filter: DeadLetterFilter) -> Query {
        let mut query = Query::new(filter).state(self.args.state);
        [query.consumer, query.source] = [self.consumer(), self.source()].map(|name| name.map(str::to_owned));
        query
    }

    pub(super) fn database_url(&self) -> Result<Option<String>, CommandError> {
        database_url(self.args.connection.database.as_deref(), self.config.as_ref())
    }

    pub(super) async fn open_database(&self, purpose: Purpose) -> Result<(Database, Admin), CommandError> {
        let url = self.database_url()?.ok_or_else(|| crate::config::missing_url("database"))?;
        let store = self.args.store.with_config(self.config.as_ref());
        let access =
            Access { url: &url, store: &store, label: LABEL, role: self.role, failed: super::store_failed };
        let (database, admin) = access.open(purpose, self.stop).await?;
        let warned = known::warn(&admin, self.consumer(), self.stop).await;
        database.close_on_error(warned.map(|()| admin)).await
    }

    /// Opens the database for one operation.
    pub(super) async fn with_admin<T>(
        &self,
        purpose: Purpose,
        operation: impl AsyncFnOnce(Admin) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let (database, admin) = self.open_database(purpose).await?;
        let done = operation(admin).await;
        database.close().await;
        done
    }

    pub(super) async fn wait_for_database<T>(
        &self,
        operation: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, CommandError> {
        unless_stopped(self.stop, "the database", operation).await
    }

    pub(super) async fn wait_for_broker<T>(
        &self,
        operation: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, CommandError> {
        unless_stopped(self.stop, "the broker", operation).await
    }

    pub(super) async fn open_broker(&self) -> Result<DeadLetters, CommandError> {
        let usage = |what: &str| Err(CommandError::Usage(what.to_owned()));
        let Some(url) = broker_url(self.args.broker.as_deref(), self.config.as_ref())? else {
            return usage(
                "missing URL; pass --broker URL or set AFTERCOMMIT_BROKER_URL for the dead letters at a broker, and pass --database URL for those in a database",
            );
        };
        let (Some(consumer), Some(source)) = (self.consumer(), self.source()) else {
            return usage(if self.own_config().is_some() {
                "the config file has several sources, each with its own dead letters at the broker; pass --source"
            } else {
                "the dead letters at a broker need --source and --consumer, or --config"
            });
        };
        if self.args.state != State::Dead {
            return usage(
                "only a database has messages in that --state; omit it, or pass --failures database",
            );
        }
        // An empty policy, because dead letters need no retry tiers.
        let subscription =
            Subscription::new(consumer, source)?.with_retry(RetryPolicy::new([])?).failures_at_broker();
        let broker = self.wait_for_broker(connect_to_broker(&url)).await?;
        Ok(DeadLetters::new(broker, subscription)
            .idle_timeout(self.args.wait)
            .max_skipped(self.args.max_skipped))
    }

    /// A number of the selected kind of message, in words.
    pub(super) fn count(&self, count: u64) -> String {
        let noun = match self.args.state {
            State::Dead => "dead letter".to_owned(),
            state => format!("{} message", state.as_str()),
        };
        if count == 0 { format!("no {noun}s") } else { counted(count, &noun) }
    }
}
