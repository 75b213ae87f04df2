//! Per-database setup and cleanup. The SQL for effects and the inbox is shared.

#[cfg(feature = "_database")]
mod common;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
#[cfg(any(feature = "postgres", feature = "mysql"))]
mod server;
#[cfg(feature = "sqlite")]
mod sqlite;

use std::sync::Arc;

use aftercommit::inbox::ConsumerError;
use aftercommit::inbox::driver::InboxAdmin;
use aftercommit::outbox::{self, Event, RelayError};
use aftercommit::{Broker, Failure, Lease, Message, Running, Subscription};
use aftercommit_diagnostics::DatabaseKind;
use aftercommit_diagnostics::command::CommandError;
use async_trait::async_trait;

use crate::context::RunContext;
use crate::crash_trigger::CrashTrigger;
use crate::resource::Resource;

/// Observes the consumer's handler.
pub(crate) trait HandlerLog: Send + Sync {
    /// Called before the effect is written.
    fn handling(&self, message: &Message);

    /// Called after the effect is written, before the commit.
    fn handled(&self, message: &Message);
}

/// The part of a lease handler that does not depend on the database.
#[cfg_attr(not(feature = "_database"), expect(dead_code, reason = "needs a database"))]
#[async_trait]
pub(crate) trait ExternalCall: Send + Sync {
    /// Returns whether the completion is to write the result.
    async fn call(&self, lease: &Lease) -> Result<bool, Failure>;
}

/// A run's inbox, outbox, `orders` and `effects`. The last has no unique key, which would hide a broken inbox.
#[async_trait]
pub(crate) trait RunDatabase: Send + Sync {
    /// The version that the server reports.
    async fn version(&self) -> Result<String, CommandError>;

    /// Creates the run's schema and tables.
    async fn create(&self) -> Result<(), CommandError>;

    /// Deletes them. Missing ones are not an error.
    async fn remove(&self) -> Result<(), CommandError>;

    /// The run's resources outside its temporary directory.
    fn resources(&self) -> Vec<Resource>;

    /// The message id and order id of every effect, sorted by message id.
    async fn effects(&self) -> Result<Vec<(String, String)>, CommandError>;

    /// The number of inbox records.
    async fn processed(&self) -> Result<u64, CommandError>;

    /// The attempt number: recorded failures plus one.
    async fn attempt(&self, id: &str) -> Result<u64, CommandError>;

    /// Starts the real consumer, one message per transaction in one lane.
    async fn start(
        &self,
        broker: Arc<dyn Broker>,
        subscription: Subscription,
        log: Box<dyn HandlerLog>,
        trigger: CrashTrigger,
    ) -> Result<Running, ConsumerError>;

    /// Starts the real consumer in lease mode.
    async fn start_holder(
        &self,
        broker: Arc<dyn Broker>,
        subscription: Subscription,
        call: Box<dyn ExternalCall>,
    ) -> Result<Running, ConsumerError>;

    /// Starts the real relay.
    async fn start_relay(&self, broker: Arc<dyn Broker>) -> Result<outbox::Running, RelayError>;

    /// Commits an order and, if given, its event in one transaction.
    async fn place(&self, message: &Message, event: Option<Event>) -> Result<(), CommandError>;

    /// The message id of every committed order.
    async fn orders(&self) -> Result<Vec<String>, CommandError>;

    /// The number of events in the outbox that are not recorded as published.
    async fn pending_events(&self) -> Result<u64, CommandError>;

    fn inbox(&self) -> &dyn InboxAdmin;

    /// Whether a write succeeds. It changes nothing.
    async fn is_writable(&self) -> bool;

    /// Commits only the effect.
    async fn write_effect(&self, message: &Message) -> Result<(), CommandError>;

    /// Commits only the inbox record.
    async fn write_record(&self, id: &str) -> Result<(), CommandError>;

    /// Whether the inbox has the id.
    async fn is_recorded(&self, id: &str) -> Result<bool, CommandError>;

    /// Commits the inbox record and the effect together. Returns `false` for a duplicate.
    async fn write_both(&self, message: &Message) -> Result<bool, CommandError>;
}

/// Connects, without creating any tables.
pub(crate) async fn open(ctx: &RunContext) -> Result<Arc<dyn RunDatabase>, CommandError> {
    match DatabaseKind::of(&ctx.database)? {
        #[cfg(feature = "postgres")]
        DatabaseKind::Postgres => Ok(Arc::new(postgres::open(ctx).await?)),
        #[cfg(feature = "mysql")]
        DatabaseKind::MySql => Ok(Arc::new(mysql::open(ctx).await?)),
        #[cfg(feature = "sqlite")]
        DatabaseKind::Sqlite => Ok(Arc::new(sqlite::open(ctx).await?)),
        other => Err(CommandError::NotCompiled(vec![other.name()])),
    }
}
