//! The SQL that begins and ends a handler's transaction.
//!
//! One message takes one round trip less than a hand-written loop: BEGIN with the claim (which also sets the timeouts), the
//! handler's statements, and the [proof](super::proof) with COMMIT. A batch adds two protections, because it has other
//! messages to protect from a handler that ends the transaction: [`DECLARE_GUARD`] and [`READ_ONLY_AFTERWARDS`].

use aftercommit_core::{ConsumerName, Fault};
use aftercommit_inbox::driver::store::{BATCH_LOCK_TIMEOUT, InboxRecord};
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{AssertSqlSafe, SqlStr};

use super::options::PgInboxOptions;
use super::prepared::{Literal, Prepared};
use super::proof::{self, BEGUN, COMMITTED, SAVEPOINT, WRITES};
use super::removal::Removal;
use super::statements::{Setting, claim_lock_timeout, set_local, timeouts};
use super::{fault, pooler};
use crate::names::{Tables, shared_sql};

/// COMMIT evaluates a held cursor, and this one fails. So only a COMMIT that closes it first succeeds.
const DECLARE_GUARD: &str = "DECLARE aftercommit_guard CURSOR WITH HOLD FOR \
    SELECT current_setting('aftercommit: a handler must not commit the transaction')";

/// Refuses writes after the batch's transaction has ended; they would commit one by one, without claims. The setting must be
/// committed to survive a ROLLBACK, and the chained transaction keeps the access mode of the first.
const READ_ONLY_AFTERWARDS: &str = "SET default_transaction_read_only = on; COMMIT AND CHAIN; ";

pub(super) const READ_WRITE_AGAIN: &str = "RESET default_transaction_read_only";

/// Ends the statement of a client that has died, which frees its claims. Refused before PostgreSQL 14 and on Windows.
const CONNECTION_CHECK: Setting = ("client_connection_check_interval", 1000);

/// The condition is evaluated before the insert can wait for a row lock.
const CLAIM_ONE: &str = "INSERT INTO {messages} (consumer_name, message_id, event_type) \
    SELECT $1::text, $2::text, $3::text WHERE num_nulls({settings}) = 0 \
    ON CONFLICT (consumer_name, message_id) DO NOTHING";

/// Rows are inserted in the order of the array, which is sorted, so claims cannot deadlock. `{first}` is evaluated before
/// them and `{then}` after them. The ids are returned only if some were duplicates.
const CLAIM: &str = "WITH claimed AS (INSERT INTO {messages} (consumer_name, message_id, event_type) \
    SELECT $1, unnest($2::text[]), unnest($3::text[]){first} \
    ON CONFLICT (consumer_name, message_id) DO NOTHING RETURNING message_id) \
    SELECT CASE WHEN count(*) < cardinality($2) THEN (SELECT coalesce(array_agg(message_id), '{}') FROM claimed) END\
    {then} FROM claimed";

pub(super) struct Protocol {
    /// Whether the connections have a server process to themselves. Behind a pooler, session state would reach other clients.
    pub(super) is_dedicated: bool,
    /// Prepares a connection for `claim_one` and the quick proof. `None` where it cannot keep prepared statements.
    pub(super) setup: Option<SqlStr>,
    pub(super) begin: SqlStr,
    pub(super) claim: SqlStr,
    pub(super) begin_one: SqlStr,
    claim_one: Prepared,
    /// Replaces the short lock timeout of `claim_one` with that of handlers.
    after_claim: String,
    pub(super) begin_batch: SqlStr,
    pub(super) claim_batch: SqlStr,
    pub(super) removal: Removal,
    /// The quick proof and COMMIT.
    pub(super) finish_one: SqlStr,
    pub(super) finish_batch: SqlStr,
    /// The first statement of the full proof.
    pub(super) check: SqlStr,
    pub(super) commit_batch: SqlStr,
}

impl Protocol {
    /// Asks the server what it supports. The connection must be outside a transaction.
    pub(super) async fn detect(
        conn: &mut PgConnection,
        server: &PgConnectOptions,
        options: &PgInboxOptions,
        tables: &Tables,
    ) -> Result<Self, sqlx::Error> {
        let is_dedicated = pooler::is_dedicated(conn, server).await?;
        let timeouts @ [statement_timeout, lock_timeout, _] = timeouts(options);
        let mut settings = timeouts.to_vec();
        if accepts(conn, CONNECTION_CHECK).await? {
            settings.push(CONNECTION_CHECK);
        }
        let for_claim =
            |setting: &Setting| if *setting == lock_timeout { claim_lock_timeout(options) } else { *setting };
        let local = set_config(&Vec::from_iter(settings.iter().map(for_claim)));
        // The insert that follows is one more write.
        let mut marked = format!("{local}, set_config('{BEGUN}', ({WRITES} + 1)::text, true)");
        if is_dedicated {
            marked = format!("{marked}, set_config('{COMMITTED}', $2::text, false)");
        }
        let claim_one = Prepared::new("aftercommit_claim", CLAIM_ONE.replace("{settings}", &marked));
        let quick = proof::quick(options.allows_unsynced_commit());
        // The claim cannot set its own timeout. It comes from the session where there is a setup, else from BEGIN's query.
        let (setup, claim_timeout) = if is_dedicated && options.named_statements {
            let prepare = [&claim_one, &quick].map(|it| it.prepare(tables)).join("; ");
            (
                Some(shared_sql(format!("SET statement_timeout = {}; {prepare}", statement_timeout.1))),
                String::new(),
            )
        } else {
            (None, format!("; {}", set_local(&[statement_timeout])))
        };
        let claim =
            |first: &str, then: &str| tables.sql(&CLAIM.replace("{first}", first).replace("{then}", then));
        let short_lock_timeout = ("lock_timeout", options.lock_timeout.min(BATCH_LOCK_TIMEOUT).as_millis());
        let (before, after) = if is_dedicated { (READ_ONLY_AFTERWARDS, READ_WRITE_AGAIN) } else { ("", "") };
        let commit_batch = format!("CLOSE aftercommit_guard; {after}; COMMIT");
        let quick = format!("{SAVEPOINT}; {}", quick.call(setup.is_some(), tables, &[]));
        Ok(Self {
            is_dedicated,
            setup,
            begin: shared_sql(format!("BEGIN; {}; SET LOCAL {BEGUN} = 0", set_local(&settings))),
            claim: claim("", ""),
            begin_one: shared_sql(format!("BEGIN{claim_timeout}")),
            claim_one,
            after_claim: format!("; {}", set_local(&[lock_timeout])),
            begin_batch: shared_sql(format!("BEGIN; {before}{DECLARE_GUARD}{claim_timeout}")),
            claim_batch: claim(
                &format!(" WHERE num_nulls({local}) = 0"),
                &format!(
                    ", {}, set_config('{BEGUN}', {WRITES}::text, true)",
                    set_config(&[short_lock_timeout])
                ),
            ),
            removal: Removal::new(),
            finish_one: shared_sql(format!("{quick}; COMMIT")),
            finish_batch: shared_sql(format!("{quick}; {commit_batch}")),
            check: shared_sql(proof::without_claims(options.allows_unsynced_commit())),
            commit_batch: shared_sql(commit_batch),
        })
    }

    /// Two statements, of which the first claims one message.
    pub(super) fn claim_one(&self, is_prepared: bool, tables: &Tables, arguments: &[Literal; 3]) -> String {
        self.claim_one.call(is_prepared, tables, arguments) + &self.after_claim
    }
}

/// The arguments of [`Protocol::claim_one`].
pub(super) fn claim_arguments(consumer: &ConsumerName, record: &InboxRecord) -> [Literal; 3] {
    let event_type = record.event_type.as_deref().map_or_else(Literal::null, Literal::text);
    [Literal::text(consumer.as_str()), Literal::text(record.id.as_str()), event_type]
}

async fn accepts(conn: &mut PgConnection, setting: Setting) -> Result<bool, sqlx::Error> {
    // Two statements form an implicit transaction, which SET LOCAL needs.
    let sql = format!("{}; SELECT", set_local(&[setting]));
    match sqlx::raw_sql(AssertSqlSafe(sql)).execute(conn).await {
        Ok(_) => Ok(true),
        Err(error) if fault::of_statement(&error) == Fault::Refused => {
            tracing::info!(setting = setting.0, %error, "PostgreSQL refuses an optional setting; continuing without it");
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// SET LOCAL as expressions. In a prepared statement they cost a fraction of separate statements.
pub(super) fn set_config(settings: &[Setting]) -> String {
    let calls = settings.iter().map(|(name, value)| format!("set_config('{name}', '{value}', true)"));
    calls.collect::<Vec<_>>().join(", ")
}
