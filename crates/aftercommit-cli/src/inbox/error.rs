//! The errors of the commands that use a consumer's database.

use aftercommit::core::StoreError;
use aftercommit_diagnostics::command::CommandError;

use crate::database::DatabaseLabel;

pub(crate) const TABLES_ADVICE: &str = "check that this is the consumer's database and schema (--schema NAME); `aftercommit migrate` creates the tables";
pub(crate) const LABEL: DatabaseLabel =
    DatabaseLabel { name: "the consumer's database", advice: TABLES_ADVICE };

pub(crate) fn failed(error: StoreError) -> CommandError {
    let advice = if error.is_retryable() { "run the command again" } else { TABLES_ADVICE };
    CommandError::new(error, Some(advice))
}
