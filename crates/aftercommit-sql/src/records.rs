//! Reads inbox records with their event types.

use aftercommit_core::{ConsumerName, MessageId, StoreError};
use aftercommit_inbox::driver::store::InboxRecord;

use crate::executor::{Executor, Row};

/// The condition that the record `m` is that of the stored failure `f`, as in [`InboxRecord::matches`].
pub(crate) const IS_RECORD_OF_FAILURE: &str = "m.consumer_name = f.consumer_name AND m.message_id = f.message_id \
    AND coalesce(m.event_type = f.event_type, true)";

/// Reads in the session's transaction if that is open.
pub(crate) async fn read(
    db: &mut dyn Executor,
    is_open: bool,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<Vec<InboxRecord>, StoreError> {
    const CALL: &str = "reading inbox records";
    // A handler's transaction has the application's settings, so the limit overrides MySQL's `sql_select_limit`.
    let sql = format!("{} LIMIT {}", db.dialect().select_recorded(consumer, ids), ids.len());
    let rows =
        if is_open { db.write(CALL, &sql, &[]).await? } else { db.read_and_recover(CALL, &sql).await? };
    Ok(rows.iter().filter_map(decode).collect())
}

/// Decodes a row of [`select_recorded`](crate::executor::Dialect::select_recorded).
pub(crate) fn decode(row: &Row) -> Option<InboxRecord> {
    Some(InboxRecord::new(MessageId::new(row.text(0)?).ok()?, row.text(1)))
}
