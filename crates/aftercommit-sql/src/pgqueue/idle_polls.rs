//! Polls all idle queues of a process with one statement that only reads.

use std::collections::HashMap;
use std::time::Duration;

use aftercommit_core::StoreError;
use tokio::time::Instant;

use super::client::Client;
use super::error::unless_unmigrated;
use super::statements::HAVE_MESSAGES;
use crate::sharing::group::Groups;

pub(super) struct IdlePolls {
    groups: Groups<String, HashMap<String, bool>>,
    first: Instant,
}

impl Default for IdlePolls {
    fn default() -> Self {
        Self { groups: Groups::default(), first: Instant::now() }
    }
}

impl IdlePolls {
    /// The next of the instants at which all queues poll.
    pub(super) fn next(&self, period: Duration) -> Instant {
        let now = Instant::now();
        now + period - Duration::from_nanos_u128((now - self.first).as_nanos() % period.as_nanos())
    }

    /// Whether a queue has any message, even a leased or delayed one. Returns `None` if it does not exist.
    pub(super) async fn has_messages(
        &self,
        client: &Client,
        queue: &str,
    ) -> Result<Option<bool>, StoreError> {
        const CALL: &str = "polling the queues";
        let run = |queues: Vec<String>| async move {
            let _turn = client.connections.take_turn().await;
            let rows: Vec<(String, bool)> =
                unless_unmigrated(client.fetch(CALL, HAVE_MESSAGES.on(queues)).await)?;
            Ok(rows.into_iter().collect())
        };
        let (_, queues) = self.groups.run(CALL, queue.to_owned(), run).await?;
        Ok(queues.get(queue).copied())
    }
}
