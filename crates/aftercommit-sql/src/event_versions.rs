//! The event types and schema versions that an outbox has.

use aftercommit_core::StoreError;
use async_trait::async_trait;

use crate::executor::{Database, Row};

const QUERY: &str = "SELECT event_type, schema_version FROM {events} UNION SELECT event_type, schema_version FROM {scheduled}";

/// An event type in one schema version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventVersion {
    /// The event type.
    pub event_type: String,
    /// `None` for events without a version.
    pub version: Option<String>,
}

/// An inbox whose database also has an outbox.
#[async_trait]
pub trait EventVersions {
    /// Lists the types and versions of the outbox's events, including published and scheduled ones. It reads both tables whole.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    async fn event_versions(&self) -> Result<Vec<EventVersion>, StoreError>;
}

#[async_trait]
impl<D: Database> EventVersions for D {
    async fn event_versions(&self) -> Result<Vec<EventVersion>, StoreError> {
        let rows = self.scan("reading the outbox's event versions", QUERY).await?;
        let event_version = |row: &Row| {
            Some(EventVersion {
                event_type: row.text(0)?.to_owned(),
                version: row.text(1).map(str::to_owned),
            })
        };
        Ok(rows.iter().filter_map(event_version).collect())
    }
}
