//! What differs between databases: opening, what is the run's own, and its removal. All SQL of effects and inbox is
//! one text.

#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod common;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;

use std::sync::Arc;

use aftercommit::inbox::{ConsumerError, InboxAdmin};
use aftercommit::{Broker, Message, Running, Subscription};
use aftercommit_conformance::faults::Script;
use aftercommit_diagnostics::database_kind;
use async_trait::async_trait;

use crate::LabError;
use crate::context::RunContext;
use crate::resource::Resource;
use crate::role::{Holder, Journal};

/// A run's database: the inbox, and the effects, whose table has no unique key: it would hide an inbox that does not
/// work.
#[async_trait]
pub(crate) trait RunDatabase: Send + Sync {
    /// What the server says it is.
    async fn version(&self) -> Result<String, LabError>;

    /// Makes what is the run's own.
    async fn create(&self) -> Result<(), LabError>;

    /// Removes it. What is not there is removed already.
    async fn remove(&self) -> Result<(), LabError>;

    /// What the run made, where that is not in the run's folder.
    fn resources(&self) -> Vec<Resource>;

    /// Message id and order of every effect, by message.
    async fn effects(&self) -> Result<Vec<(String, String)>, LabError>;

    /// How many messages the inbox has.
    async fn processed(&self) -> Result<u64, LabError>;

    /// 1 and the failures that are counted.
    async fn attempt(&self, id: &str) -> Result<u64, LabError>;

    /// Starts the real consumer, one message per transaction in one lane.
    async fn start(
        &self,
        broker: Arc<dyn Broker>,
        subscription: Subscription,
        journal: Journal,
        script: Script,
    ) -> Result<Running, ConsumerError>;

    /// Starts the real consumer in lease mode.
    async fn start_holder(
        &self,
        broker: Arc<dyn Broker>,
        subscription: Subscription,
        holder: Holder,
    ) -> Result<Running, ConsumerError>;

    fn inbox(&self) -> &dyn InboxAdmin;

    /// Whether a write succeeds. It changes nothing.
    async fn is_writable(&self) -> bool;

    /// One statement, one commit: the effect alone.
    async fn write_effect(&self, message: &Message) -> Result<(), LabError>;

    /// One statement, one commit: the inbox row alone.
    async fn write_record(&self, id: &str) -> Result<(), LabError>;

    /// Whether the inbox has the id.
    async fn is_recorded(&self, id: &str) -> Result<bool, LabError>;

    /// Inbox row and effect in one transaction; `false` when the row was there already.
    async fn write_both(&self, message: &Message) -> Result<bool, LabError>;
}

/// Opens it. Nothing is made yet.
pub(crate) async fn open(ctx: &RunContext) -> Result<Arc<dyn RunDatabase>, LabError> {
    match database_kind(&ctx.database)? {
        #[cfg(feature = "postgres")]
        "postgres" => Ok(Arc::new(postgres::open(ctx).await?)),
        #[cfg(feature = "sqlite")]
        "sqlite" => Ok(Arc::new(sqlite::open(ctx).await?)),
        other => Err(LabError::Usage(format!("the lab does not know the database {other:?}"))),
    }
}
