//! The consumer's database, which says what was handled.

use aftercommit::inbox::letters::DeadLetters;

use crate::args::ReplayArgs;
use crate::database::{Database, Owner};
use crate::error::CliError;

const OWNER: Owner = Owner { name: "the consumer's database", remedy: super::TABLES };

/// With the inbox, if there is one to ask.
pub(super) async fn with(
    letters: DeadLetters,
    args: &ReplayArgs,
) -> Result<(DeadLetters, Option<Database>), CliError> {
    let Some(url) = args.database()? else { return Ok((letters, None)) };
    let letters = letters.retention(args.retention);
    let database = Database::open(&url, args.schema.as_deref(), OWNER).await?;
    let letters = match database {
        #[cfg(feature = "postgres")]
        Database::Server(ref inbox) => letters.inbox(inbox.clone()),
        #[cfg(feature = "sqlite")]
        Database::File(ref inbox) => letters.inbox(inbox.clone()),
    };
    Ok((letters, Some(database)))
}
