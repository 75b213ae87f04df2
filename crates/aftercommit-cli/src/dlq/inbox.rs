//! Attaches the consumer's inbox to its dead letters at a broker.

use aftercommit::inbox::InboxStore;
use aftercommit::inbox::dead_letters::DeadLetters;
use aftercommit_diagnostics::command::CommandError;

use super::failed;
use super::target::Target;
use crate::database::{Database, Purpose, with_store};

/// Returns the database, which the caller closes, or `None` if none is given.
pub(super) async fn attach(
    letters: &mut DeadLetters,
    target: &Target<'_>,
) -> Result<Option<Database>, CommandError> {
    if target.database_url()?.is_none() {
        return Ok(None);
    }
    let (database, _) = target.open_database(Purpose::Operator).await?;
    let attached: Result<(), CommandError> =
        with_store!(&database, |store| target.wait_for_database(checked(letters, store.clone())).await);
    let (database, ()) = database.close_on_error(attached).await?;
    Ok(Some(database))
}

async fn checked(letters: &mut DeadLetters, inbox: impl InboxStore) -> Result<(), CommandError> {
    inbox.check().await.map_err(|error| failed(error.into()))?;
    *letters = letters.clone().inbox(inbox);
    Ok(())
}
