//! Attaches the consumer's inbox, which a replay checks for messages that were already handled.

use aftercommit::inbox::letters::DeadLetters;

use crate::args::ReplayArgs;
use crate::database::{Database, DatabaseLabel};
use crate::error::CliError;

const LABEL: DatabaseLabel = DatabaseLabel { name: "the consumer's database", advice: super::TABLES_ADVICE };

/// Returns `letters` unchanged if no database is given.
pub(super) async fn with(
    letters: DeadLetters,
    args: &ReplayArgs,
) -> Result<(DeadLetters, Option<Database>), CliError> {
    let Some(url) = args.database()? else { return Ok((letters, None)) };
    let letters = letters.retention(args.retention);
    let database = Database::open(&url, &args.store, LABEL).await?;
    let letters = match database {
        #[cfg(feature = "postgres")]
        Database::Postgres(ref inbox) => letters.inbox(inbox.clone()),
        #[cfg(feature = "sqlite")]
        Database::Sqlite(ref inbox) => letters.inbox(inbox.clone()),
    };
    Ok((letters, Some(database)))
}
