//! The relay of a config file with `relay = true`.

use std::sync::Arc;

use aftercommit::outbox::{Relay, Running};
use aftercommit::{Broker, verifiable_route};
use aftercommit_diagnostics::command::CommandError;
use tokio_util::sync::CancellationToken;

use super::Job;
use crate::database::with_store;
use crate::output;
use crate::relay::{failed, report_health_changes, start_relay};

impl Job<'_> {
    /// As in a service, it requires the queues of the file's own consumer.
    pub(super) async fn start_relay(
        &self,
        broker: &Arc<dyn Broker>,
        previous: Option<&Arc<dyn Broker>>,
    ) -> Result<Option<Running>, CommandError> {
        if !self.config.has_relay {
            return Ok(None);
        }
        let mut routes = Vec::new();
        for subscription in &self.config.subscriptions {
            let route = verifiable_route(&**broker, subscription).await;
            routes.extend(route.map_err(CommandError::context("failed to check the source"))?);
        }
        with_store!(self.database, |store| {
            let relay = routes.into_iter().fold(Relay::new(store.outbox()), Relay::require_route);
            let relay = previous.cloned().into_iter().fold(relay, Relay::previous_broker);
            start_relay(relay, &self.args.store, broker).await.map(Some)
        })
    }

    /// Runs until the consumers have stopped, because their last handlers may append events. If it fails, they stop too.
    pub(super) async fn run_relay(
        &self,
        relay: Option<Running>,
        consumed: &CancellationToken,
    ) -> Result<(), CommandError> {
        let Some(relay) = relay else { return Ok(()) };
        let _stop = self.stop.drop_guard_ref();
        output::err("publishing the outbox's events");
        self.service.watch_relay(relay.health());
        let signals = relay.signals().to_vec();
        let until = async {
            consumed.run_until_cancelled(report_health_changes(&signals, false)).await;
        };
        relay.until(until).await.map_err(failed)
    }
}
