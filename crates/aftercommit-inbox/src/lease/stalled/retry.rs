//! The lane's part in retrying a completion.

use aftercommit_core::inert;
use tokio::time::sleep;

use crate::backoff::outage_backoff;
use crate::lane::Lane;
use crate::lane::job::{Job, Verdict};
use crate::lease::NotHeld;
use crate::store::InboxStore;

const CALL_SUCCEEDED: &str = "the handler's call had succeeded, and a replay repeats it";

impl<S: InboxStore> Lane<S> {
    /// If `done` has a completion that is to run again, removes its job and returns it after a backoff.
    pub(crate) async fn retry_completion(&mut self, done: &mut Vec<(Job, Verdict)>) -> Option<Job> {
        let (held, (job, verdict)) = (self.held.as_mut()?, done.last_mut()?);
        let backoff = match verdict {
            Verdict::Busy => Some(outage_backoff(0)),
            Verdict::Failed(failed) if !failed.broke_transaction && !failed.is_caused_by::<NotHeld>() => {
                let backoff = self.completions.after_failure(&mut held.stalled, failed);
                if backoff.is_some() {
                    self.health.record_error(&failed.error);
                    tracing::warn!(
                        consumer = %self.consumer, message_id = %inert(&job.id), error = %inert(&failed.error),
                        "failed to commit the result of a successful call; retrying without repeating the call"
                    );
                } else {
                    (failed.is_final, failed.early) = (true, None);
                    failed.error = format!("{}; {CALL_SUCCEEDED}", failed.error);
                }
                backoff
            }
            _ => None,
        };
        let Some(backoff) = backoff else {
            self.completions
                .finish(&mut held.stalled, matches!(verdict, Verdict::Applied | Verdict::Rejected));
            return None;
        };
        let (job, _) = done.pop()?;
        // The failure is this message's, even if it broke the connection, so other messages must be received meanwhile.
        self.mark_available();
        self.wait(std::slice::from_ref(&job), sleep(backoff)).await;
        Some(job)
    }
}
