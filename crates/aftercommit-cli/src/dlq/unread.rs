//! Reports stored messages that no subscription reads.

use aftercommit::admin::Admin;
use aftercommit::admin::driver::UnreadSource;
use aftercommit_diagnostics::command::CommandError;

use super::store_failed;
use super::target::Target;
use crate::output;

/// Ignores the selected source, because a config file selects the new name of a renamed one.
pub(super) async fn find(admin: &Admin, target: &Target<'_>) -> Result<Vec<UnreadSource>, CommandError> {
    let find = async { admin.unread_sources(target.subscriptions()).await.map_err(store_failed) };
    let mut unread = target.wait_for_database(find).await?;
    unread.retain(|it| target.consumer().is_none_or(|consumer| consumer == it.consumer));
    Ok(unread)
}

pub(super) fn warn(unread: &[UnreadSource]) {
    for source in unread {
        output::warn(format!("warning: {source}; {}", source.fix()));
    }
}
