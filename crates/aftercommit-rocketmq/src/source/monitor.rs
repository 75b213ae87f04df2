//! Prepares a source's groups for added brokers and queues, and reports messages that the groups do not read.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BrokerError, Concern, Finding, Severity};
use tokio::time::sleep;

use super::shared::Shared;
use crate::error::ClientError;
use crate::topology::{self, Admin, Layout, topology_error};

/// Half the time for which a proxy caches routes and group settings.
const INTERVAL: Duration = Duration::from_secs(10);
/// The key of the health problem.
const UNREAD: &str = "unread messages";

pub(super) struct Monitor {
    shared: Arc<Shared>,
    /// The brokers and queues for which the groups were last prepared.
    layout: Layout,
}

impl Monitor {
    /// Prepares the groups. Call it before registering, which can create a group with the broker's defaults.
    pub(super) async fn open(shared: Arc<Shared>) -> Result<Self, BrokerError> {
        let mut monitor = Self { shared, layout: Layout::default() };
        monitor
            .follow()
            .await
            .map_err(|error| error.into_broker_error("set the consumer group's position"))?;
        Ok(monitor)
    }

    /// Fails if consuming would overtake unread messages. `is_orderly` describes the source's group.
    pub(super) async fn start(mut self, is_orderly: bool) -> Result<(), BrokerError> {
        let shared = Arc::clone(&self.shared);
        let found = topology::unread(&shared.client, &shared.names, is_orderly).await;
        let found = found.map_err(|error| error.into_broker_error("check for unread messages"))?;
        if let Some(refusal) = found.iter().find(|finding| finding.severity == Severity::Refuse) {
            return Err(topology_error(refusal, &[]));
        }
        self.report(&found);
        shared.spawn(&shared.supervisors, async move {
            self.shared.closing.clone().run_until_cancelled(self.run(is_orderly)).await;
        });
        Ok(())
    }

    async fn run(&mut self, is_orderly: bool) {
        loop {
            sleep(INTERVAL).await;
            if let Err(error) = self.follow().await {
                tracing::warn!(%error, "failed to check for added brokers and queues; retrying");
            }
            match topology::unread(&self.shared.client, &self.shared.names, is_orderly).await {
                Ok(found) => self.report(&found),
                Err(error) => tracing::debug!(%error, "failed to check for unread messages"),
            }
        }
    }

    async fn follow(&mut self) -> Result<(), ClientError> {
        let Shared { client, names, recorder, .. } = &*self.shared;
        let Some(admin) = Admin::new(&client.config) else { return Ok(()) };
        let layout = admin.layout(names).await?;
        if layout != self.layout {
            topology::prepare(client, names, recorder.as_deref()).await?;
            self.layout = layout;
        }
        Ok(())
    }

    fn report(&self, found: &[Finding]) {
        // The topology check reports what is unknown. A user with access only to the source must still become ready.
        let known = found.iter().filter(|finding| finding.concern != Concern::Unchecked);
        let reasons: Vec<_> = known.map(Finding::to_string).collect();
        self.shared.health.report(UNREAD, (!reasons.is_empty()).then(|| reasons.join("; ")));
    }
}
