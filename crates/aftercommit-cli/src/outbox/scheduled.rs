//! Adds the scheduled events, which have their own table, to a command's result.

use aftercommit::core::{Message, StoreError};
use aftercommit::outbox::OutboxAdmin;
use aftercommit::outbox::admin::{OutboxEntry, OutboxFilter};

/// An event in either table.
pub(super) struct Found {
    pub(super) entry: OutboxEntry,
    pub(super) message: Message,
    pub(super) is_scheduled: bool,
}

pub(super) async fn find(outbox: &dyn OutboxAdmin, id: &str) -> Result<Option<Found>, StoreError> {
    let found = |is_scheduled| move |(entry, message)| Found { entry, message, is_scheduled };
    if let event @ Some(_) = outbox.show(id).await? {
        return Ok(event.map(found(false)));
    }
    let mut filter = OutboxFilter::default();
    filter.id = Some(id.to_owned());
    let scheduled = outbox.list_scheduled(&filter, 1).await?.pop();
    if let event @ Some(_) = scheduled.zip(outbox.show_scheduled(id).await?) {
        return Ok(event.map(found(true)));
    }
    // A relay may have moved it in between.
    Ok(outbox.show(id).await?.map(found(false)))
}
