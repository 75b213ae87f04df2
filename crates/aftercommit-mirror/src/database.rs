//! What the program does with a mirror's database, without naming the store's type.

use std::fmt;
use std::sync::Arc;

use aftercommit::core::Signal;
use aftercommit::core::driver::inert;
use aftercommit::inbox::{Health, InboxStore};
use aftercommit::{Broker, Consumer, Message, Subscription};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::Decoder;
use async_trait::async_trait;
use tokio_util::sync::CancellationToken;

use crate::check::{check, converter_warning, scope};
use crate::dry_run::{self, Step};
use crate::handler::MirrorHandler;
use crate::maintenance::Maintenance;
use crate::records::Record;
use crate::table::Table;
use crate::target::reader::Reader;
use crate::translate::Translator;
use crate::{Event, Mirror, MirrorStore};

/// A store that can hold a copy or an original.
#[async_trait]
pub trait MirrorDatabase: InboxStore + Sized {
    /// Erases its type.
    fn for_mirrors(&self) -> Database;

    /// Creates a mirror's consumer, and the task that has to run beside it.
    ///
    /// # Errors
    ///
    /// If `inbox_mirror` cannot be used, or the history of a new mirror's source cannot be read.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the next start repeats an interrupted report of a gap, and otherwise it only reads.
    async fn mirror_consumer(
        &self,
        mirror: &Mirror,
        subscription: &Subscription,
        decoder: Decoder,
        broker: &dyn Broker,
    ) -> Result<(Consumer<Self>, Box<dyn Background>), CommandError>;
}

/// Retries a mirror's deferred changes and expires its records.
#[async_trait(?Send)]
pub trait Background: Send {
    /// The mirrored source.
    fn source(&self) -> &str;

    /// It is down while a deferred change is overdue.
    fn signal(&self) -> &Signal;

    /// Runs until `stop`.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe. `stop` ends it without interrupting a transaction.
    async fn run(&self, consumer: &Health, stop: &CancellationToken);
}

/// Not a blanket implementation, so that the mirror is compiled in this crate, with its optimisation level.
macro_rules! mirror_database {
    ($store:ty) => {
        #[async_trait]
        impl MirrorDatabase for $store {
            fn for_mirrors(&self) -> Database {
                Database(Arc::new(self.clone()))
            }

            async fn mirror_consumer(
                &self,
                mirror: &Mirror,
                subscription: &Subscription,
                decoder: Decoder,
                broker: &dyn Broker,
            ) -> Result<(Consumer<Self>, Box<dyn Background>), CommandError> {
                let scope = scope(self, subscription).await?;
                let maintenance = Maintenance::new(self.clone(), mirror.clone(), scope.clone());
                let retained = maintenance.check_start(broker, subscription).await?;
                let handler =
                    MirrorHandler::new(self.clone(), mirror.clone(), scope, decoder, broker.product());
                Ok((handler.with_history(retained).into_consumer(), Box::new(maintenance)))
            }
        }
    };
}

#[cfg(feature = "postgres")]
mirror_database!(aftercommit::sql::PgInbox);
#[cfg(feature = "mysql")]
mirror_database!(aftercommit::sql::MySqlInbox);
#[cfg(feature = "sqlite")]
mirror_database!(aftercommit::sql::SqliteInbox);

pub(crate) type Samples<'a> = &'a mut (dyn Iterator<Item = Result<Message, CommandError>> + Send);

pub(crate) type Steps<'a> = &'a mut (dyn FnMut(Step) + Send);

#[async_trait]
trait AnyStore: Reader {
    async fn check(&self, mirror: &Mirror) -> Result<Table, CommandError>;

    async fn records(&self, subscription: &Subscription, prefix: &str) -> Result<Vec<Record>, CommandError>;

    async fn dry_run(
        &self,
        mirror: &Mirror,
        decoder: Decoder,
        samples: Samples<'_>,
        steps: Steps<'_>,
    ) -> Result<(), CommandError>;
}

#[async_trait]
impl<S: MirrorStore + Reader> AnyStore for S {
    async fn check(&self, mirror: &Mirror) -> Result<Table, CommandError> {
        check(self, mirror).await
    }

    async fn records(&self, subscription: &Subscription, prefix: &str) -> Result<Vec<Record>, CommandError> {
        let scope = scope(self, subscription).await?;
        match self.list(&scope, prefix).await {
            Err(error) if S::is_missing_table(&error) => Ok(Vec::new()),
            listed => listed.map_err(CommandError::context("failed to read the table inbox_mirror")),
        }
    }

    async fn dry_run(
        &self,
        mirror: &Mirror,
        decoder: Decoder,
        samples: Samples<'_>,
        steps: Steps<'_>,
    ) -> Result<(), CommandError> {
        dry_run::run(self, mirror, decoder, samples, steps).await
    }
}

/// A store of any type. Each method fails if the table cannot be mirrored or the database is unavailable.
///
/// # Cancel safety
///
/// The methods are cancel safe, because they commit nothing.
#[derive(Clone)]
pub struct Database(Arc<dyn AnyStore>);

impl Database {
    /// Checks the copy, and warns of what could make it differ from its original.
    pub async fn check(&self, mirror: &Mirror) -> Result<(), CommandError> {
        self.0.check(mirror).await.map(drop)
    }

    /// Like [`check`](Self::check), and returns warnings of what would stop a mirror of these events.
    pub async fn review(&self, mirror: &Mirror, events: &[Event]) -> Result<Vec<String>, CommandError> {
        let table = self.0.check(mirror).await?;
        let translator = Translator { mirror, table: &table };
        let refusal =
            events.iter().filter(|it| !it.after.is_empty()).find_map(|it| translator.action(it).err());
        let converter = events.iter().find_map(|event| converter_warning(mirror, event));
        Ok(refusal.map(|error| inert(error).to_string()).into_iter().chain(converter).collect())
    }

    /// Applies sample messages in one transaction, and rolls it back. It stops at a sample that is an error.
    pub async fn dry_run(
        &self,
        mirror: &Mirror,
        decoder: Decoder,
        samples: Samples<'_>,
        steps: Steps<'_>,
    ) -> Result<(), CommandError> {
        self.0.dry_run(mirror, decoder, samples, steps).await
    }

    /// The mirror's records with this prefix. There are none before the first migration, when a mirror may already be checked.
    pub(crate) async fn records(
        &self,
        subscription: &Subscription,
        prefix: &str,
    ) -> Result<Vec<Record>, CommandError> {
        self.0.records(subscription, prefix).await
    }

    pub(crate) fn reader(&self) -> Arc<dyn Reader> {
        self.0.clone()
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").finish_non_exhaustive()
    }
}
