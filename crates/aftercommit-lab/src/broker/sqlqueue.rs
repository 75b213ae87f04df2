//! Inspects a sqlqueue file in the run's temporary directory.

use aftercommit::sqlqueue::{Config, SqlQueue};
use aftercommit::{Broker as _, Subscription};
use aftercommit_diagnostics::command::CommandError;
use async_trait::async_trait;

use super::{BrokerAdmin, QueueState};
use crate::context::RunContext;
use crate::error::doing;
use crate::resource::Resource;

pub(super) struct File {
    queue: SqlQueue,
    subscription: Subscription,
}

impl File {
    pub(super) async fn open(ctx: &RunContext) -> Result<Self, CommandError> {
        let what = "opening the queue file for inspection";
        let config = Config::new(&ctx.broker).map_err(doing(what))?;
        let queue = SqlQueue::connect(config).await.map_err(doing(what))?;
        Ok(Self { queue, subscription: ctx.subscription()? })
    }
}

#[async_trait]
impl BrokerAdmin for File {
    async fn version(&self) -> String {
        format!("{}, embedded", env!("CARGO_PKG_VERSION"))
    }

    async fn inspect(&self) -> Result<QueueState, CommandError> {
        let what = format!("reading the depth of queue {}", self.subscription.source);
        let depth = self.queue.depth(&self.subscription.source).await.map_err(doing(what))?;
        Ok(QueueState { ready: depth.ready, held: depth.waiting + depth.unsettled > 0 })
    }

    async fn is_writable(&self) -> bool {
        self.queue.declare(&self.subscription).await.is_ok()
    }

    async fn remove(&self) -> Result<(), CommandError> {
        Ok(())
    }

    /// The file is deleted with the temporary directory.
    fn resources(&self) -> Vec<Resource> {
        Vec::new()
    }
}
