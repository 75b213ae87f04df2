//! Polls all idle queues of a process with one statement that only reads.

use std::collections::HashMap;

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::Ticks;

use super::client::Client;
use super::error::unless_unmigrated;
use super::statements::HAVE_MESSAGES;
use crate::sharing::group::Groups;

#[derive(Default)]
pub(super) struct IdlePolls {
    groups: Groups<String, HashMap<String, bool>>,
    /// The instants at which all queues poll.
    pub(super) ticks: Ticks,
}

impl IdlePolls {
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
