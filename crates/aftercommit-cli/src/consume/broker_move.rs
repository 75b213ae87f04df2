//! Consumes from the previous broker until the command may start on the new one.

use std::sync::Arc;

use aftercommit::inbox::deployment::BrokerMove;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_statements::Effects;

use super::{Job, failed};
use crate::output;

impl Job<'_> {
    /// Returns early after a signal.
    pub(super) async fn leave_previous_broker(
        &self,
        change: &BrokerMove,
        effects: &Arc<Effects>,
    ) -> Result<(), CommandError> {
        let Self { config, service, stop, .. } = *self;
        if let Some((_, queue)) = change
            .queues()
            .find(|(index, _)| config.mirrors.contains_key(&config.subscriptions[*index].source))
        {
            return Err(CommandError::Usage(format!(
                "the mirror of {} cannot move to another broker; let it drain that queue, and then run `aftercommit inbox forget`",
                queue.source
            )));
        }
        let queues = Vec::from_iter(change.queues().map(|(_, queue)| queue.clone()));
        if !queues.is_empty() {
            let start = async || {
                let start = self.routed(queues.clone(), effects, None).await?;
                start(Arc::clone(change.previous()), None).await.map_err(failed)
            };
            let Some(running) = service.retry(stop, start).await? else { return Ok(()) };
            output::err(format!("consuming from {} until it is drained", change.previous().identity()));
            change.report_to(&running.health());
            service.set_moving(true);
            running
                .until(async { stop.run_until_cancelled(change.drained()).await.unwrap_or_default() })
                .await
                .map_err(failed)?;
        }
        service.set_moving(true);
        let finished = stop.run_until_cancelled(change.finish()).await;
        service.set_moving(false);
        finished.unwrap_or(Ok(())).map_err(failed)?;
        if !stop.is_cancelled() {
            output::err(
                "this process has left the previous broker; once all instances have, remove it from their settings",
            );
        }
        Ok(())
    }
}
