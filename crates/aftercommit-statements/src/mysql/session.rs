//! The settings of the connections that run a config file's statements or mirrors.

use aftercommit::core::{Fault, StoreError};
use aftercommit::inbox::InboxStore as _;
use aftercommit::sql::sqlx::{self, Executor as _};
use aftercommit::sql::{MySqlInbox, MySqlInboxOptions};
use aftercommit_diagnostics::command::{self, CommandError};

use super::code::StoredCode;
use super::meaning::{Counted, check_pipes};
use super::zone;
use crate::Statement;

/// Without these modes, the server truncates or replaces a value that does not fit, with only a warning.
const STRICT: &str = "SET SESSION sql_mode = \
    concat_ws(',', nullif(@@sql_mode, ''), 'STRICT_ALL_TABLES,NO_ZERO_IN_DATE,ERROR_FOR_DIVISION_BY_ZERO')";

/// At a stricter level, deleting an absent row locks a gap, and lanes that then insert there deadlock.
const READ_COMMITTED: &str = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";

const COUNTS_MATCHED_ROWS: &str = "because of require_row, ROW_COUNT() in a routine or trigger also counts the rows that an update \
    leaves unchanged, unlike in the mysql client; move require_row to a SELECT … FOR UPDATE of the row";

/// Replaces a store that has these options by one whose connections suit the statements.
///
/// Unless the URL has a time zone, statements run in the server's. Mirrors alone stay in UTC.
///
/// # Errors
///
/// The outer error concerns a statement, and the inner one the database.
///
/// # Cancel safety
///
/// Cancel safe: it only reads.
pub async fn reconnect_for(
    statements: &[Statement],
    inbox: MySqlInbox,
    options: MySqlInboxOptions,
    url_has_time_zone: bool,
) -> Result<Result<MySqlInbox, StoreError>, CommandError> {
    let only_mirrors = statements.is_empty();
    let takes_server_zone = !url_has_time_zone && !only_mirrors;
    let read = async {
        let time_zone = if takes_server_zone {
            zone::of_server(inbox.pool()).await?
        } else {
            zone::of_sessions(inbox.pool()).await?
        };
        Ok((time_zone, StoredCode::reachable_from(inbox.pool(), statements).await?))
    };
    let (time_zone, code) = match read.await {
        Ok(read) => read,
        Err::<_, sqlx::Error>(error) => {
            let fault = inbox.classify(&error).unwrap_or(Fault::Refused);
            return Ok(Err(
                StoreError::new(fault, "failed to read the time zone and the routines").with_source(error)
            ));
        }
    };
    let counted = Counted::for_statements(statements, &code)?;
    let pipes = statements.iter().map(check_pipes).collect::<Result<Vec<_>, _>>()?;
    let counts = (counted == Counted::MatchedAlsoInStoredCode).then(|| COUNTS_MATCHED_ROWS.to_owned());
    for warning in [counts].into_iter().chain(pipes).flatten() {
        command::warn(format!("warning: {warning}"));
    }
    // The store leaves sql_mode to the application, which sets it on its own pool.
    let pool = inbox.pool().options().clone();
    let pool = pool.after_connect(move |connection, _| {
        Box::pin(async move {
            // A config file's own statements keep the server's isolation level.
            if only_mirrors {
                connection.execute(READ_COMMITTED).await?;
            }
            connection.execute(STRICT).await.map(drop)
        })
    });
    let options = options.implied_time_zone(takes_server_zone && time_zone != zone::UTC);
    // Times are converted for the zone that was read, so later connections must not follow a change of the server's.
    let server =
        (*inbox.pool().connect_options()).clone().timezone(time_zone).found_rows(counted != Counted::Changed);
    inbox.pool().close().await;
    Ok(Ok(MySqlInbox::with_options(pool.connect_lazy_with(server), options)))
}
