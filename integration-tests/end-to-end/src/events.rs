//! Writes and counts events in a test's outbox.

use aftercommit_outbox::Event;

use crate::database::Database;
use crate::until::{TIMEOUT, until_eq};

impl Database {
    /// Commits events.
    pub async fn append(&self, events: &[Event]) {
        let inbox = self.inbox();
        let mut transaction = inbox.pool().begin().await.expect("a transaction");
        inbox.outbox().append(&mut transaction, events).await.expect("valid events");
        transaction.commit().await.expect("a commit");
    }

    /// Waits until exactly `wanted` events match the SQL condition `filter`.
    pub async fn wait_for_events(&self, wanted: usize, filter: &str) {
        let sql = format!("SELECT count(*) FROM outbox_events WHERE {filter}");
        let wanted = i64::try_from(wanted).expect("a count of rows");
        until_eq(&format!("{wanted} events with {filter}"), TIMEOUT, || self.number(&sql), wanted).await;
    }
}
