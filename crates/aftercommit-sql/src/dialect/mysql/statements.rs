//! The SQL that begins and ends transactions.
//!
//! MySQL has no `SET LOCAL`. A transaction saves the settings that it changes in user variables, and restores them in the query that
//! ends it.

use std::time::Duration;

use aftercommit_inbox::driver::store::CLAIM_LOCK_TIMEOUT;

use super::options::MySqlInboxOptions;

/// Without the clauses, `completion_type` could begin another transaction or close the connection.
pub(super) const ROLLBACK: &str = "ROLLBACK AND NO CHAIN NO RELEASE";
pub(super) const COMMIT: &str = "COMMIT AND NO CHAIN NO RELEASE";

/// Precedes a claim or a lease acquisition. A second is MySQL's minimum, and no hint can set it for one statement.
pub(super) const SHORT_LOCK_TIMEOUT: &str = "SET innodb_lock_wait_timeout = 1";

/// Whether the server is read-only, which a privileged user's writes ignore. The setting is a number, but from MariaDB 12 a name.
/// Aurora's readers have only the second setting.
pub(super) const IS_READ_ONLY: &str = "(concat(@@read_only) NOT IN ('0', 'OFF') OR @@innodb_read_only)";

/// The settings that an operator can make unsafe after the startup check, each with the condition that it is safe.
const SAFE_SETTINGS: [(&str, &str); 2] = [
    ("innodb_flush_log_at_trx_commit", "@@innodb_flush_log_at_trx_commit IN (1, 3)"),
    ("sync_binlog", "(@@sync_binlog = 1 OR @@log_bin = 0)"),
];

const MYSQL: &str = "/*!80000";
const MARIADB: &str = "/*M!";

/// The comment that limits it to one kind of server, if any, its name and its value.
type Setting = (Option<&'static str>, &'static str, String);

pub(super) struct Statements {
    /// Precedes a handler's transaction. It leaves the settings that give the handler's SQL its meaning. Like `begin`, it makes the
    /// transaction read-only if the server is.
    pub(super) before_handler: String,
    /// Replaces the [`SHORT_LOCK_TIMEOUT`], which `before_handler` includes, with that of handlers.
    pub(super) after_claim: String,
    pub(super) after_handler: String,
    /// Begins a transaction of the store's own statements. READ COMMITTED locks no gaps, so it never blocks an insert.
    pub(super) begin: String,
    pub(super) commit: String,
    pub(super) rollback: String,
    pub(super) is_durable: String,
    /// Fails with [`WRONG_VALUE`](super::fault::WRONG_VALUE) unless commits are durable, and changes nothing.
    pub(super) require_durable: String,
}

impl Statements {
    pub(super) fn new(options: &MySqlInboxOptions) -> Self {
        let seconds = |timeout: Duration| timeout.as_millis().div_ceil(1000).to_string();
        let timeouts = |row_lock_timeout| {
            [
                (None, "wait_timeout", seconds(options.idle_timeout)),
                (None, "innodb_lock_wait_timeout", seconds(row_lock_timeout)),
                (None, "lock_wait_timeout", seconds(options.lock_timeout)),
                (Some(MYSQL), "max_execution_time", options.statement_timeout.as_millis().to_string()),
                (
                    Some(MARIADB),
                    "max_statement_time",
                    format!("{:.3}", options.statement_timeout.as_secs_f64()),
                ),
            ]
        };
        // Otherwise each write that follows an ignored deadlock would commit by itself.
        let autocommit = options.is_plain.then(|| (None, "autocommit", "0".to_owned()));
        let (before_handler, mut after_handler) =
            change(&timeouts(CLAIM_LOCK_TIMEOUT), autocommit.as_slice());
        if options.is_plain {
            after_handler += "; SET SESSION TRANSACTION READ WRITE";
        }
        // Both forms apply only to the next transaction. MariaDB's variable has different names in different versions.
        let access = format!(
            "{MYSQL} SET @@transaction_read_only = (@@transaction_read_only OR {IS_READ_ONLY}) */ \
             {MARIADB} EXECUTE IMMEDIATE if({IS_READ_ONLY}, 'SET TRANSACTION READ ONLY', 'DO 0') */"
        );
        let own = [
            ("sql_mode", "'STRICT_ALL_TABLES,PIPES_AS_CONCAT,ANSI_QUOTES,NO_ENGINE_SUBSTITUTION'"),
            ("sql_safe_updates", "0"),
            ("sql_select_limit", "18446744073709551615"),
            // Text is returned as it is stored, also to a connection whose character set lacks some characters.
            ("character_set_results", "NULL"),
        ];
        let (set, restore) =
            change(&timeouts(options.lock_timeout), &own.map(|(name, value)| (None, name, value.to_owned())));
        let conditions = SAFE_SETTINGS
            .map(|(name, is_safe)| if options.accepted.includes(name) { "true" } else { is_safe });
        let is_durable = format!("({})", conditions.join(" AND "));
        Self {
            before_handler: format!("{before_handler}; {access}"),
            after_claim: format!("SET innodb_lock_wait_timeout = {}", seconds(options.lock_timeout)),
            after_handler,
            begin: format!(
                "{set}; SET TRANSACTION ISOLATION LEVEL READ COMMITTED; {access}; START TRANSACTION"
            ),
            commit: format!("{COMMIT}; {restore}"),
            rollback: format!("{ROLLBACK}; {restore}"),
            require_durable: format!("SET sql_safe_updates = if({is_durable}, @@sql_safe_updates, 2)"),
            is_durable,
        }
    }
}

/// Returns the statements that change the settings and that restore them. The first setting applies to every server.
fn change(timeouts: &[Setting], others: &[Setting]) -> (String, String) {
    let statement = |assign: fn(&str, &str) -> String| {
        let assignments = timeouts.iter().chain(others).map(|(only, name, value)| match only {
            Some(comment) => format!(" {comment} , {} */", assign(name, value)),
            None => format!(", {}", assign(name, value)),
        });
        String::from_iter(assignments).replacen(',', "SET", 1)
    };
    (
        statement(|name, value| format!("@aftercommit_{name} = @@{name}, {name} = {value}")),
        statement(|name, _| format!("{name} = @aftercommit_{name}")),
    )
}
