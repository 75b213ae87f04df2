//! Consumes from the previous broker until the command may start on the new one.

use std::sync::Arc;

use aftercommit::inbox::deployment::BrokerMove;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_statements::Effects;

use super::{Job, failed};
use crate::output;

impl Job<'_> {
    /// Returns `false` after a signal.
    pub(super) async fn leave_previous_broker(
        &self,
        change: &BrokerMove,
        effects: &Arc<Effects>,
    ) -> Result<bool, CommandError> {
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
        let mut consumers = None;
        if !queues.is_empty() {
            let start = async || {
                let start = self.routed(queues.clone(), effects, None).await?;
                start(Arc::clone(change.previous()), None).await.map_err(failed)
            };
            let Some(running) = service.retry(stop, start).await? else { return Ok(false) };
            output::err(format!("consuming from {} until it is drained", change.previous().identity()));
            consumers = Some(running);
        }
        service.set_moving(true);
        let has_left = change.run(consumers, stop.cancelled(), || ()).await.map_err(failed)?;
        service.set_moving(false);
        if has_left {
            output::err(
                "this process has left the previous broker; once all instances have, remove it from their settings",
            );
        }
        Ok(has_left)
    }
}
