//! Runs the statements of many messages on the server, in two round trips.
//!
//! The first binds the messages' values to a setting of the transaction. The second is a PL/pgSQL block that reads them and runs each
//! message's statements in turn. The block's text holds only the config file's SQL, and it leaves no state on the connection, so it
//! also works behind a pooler.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use aftercommit::sql::sqlx::postgres::PgConnection;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Connection as _, Row as _};
use aftercommit_mapping::Value;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;

use crate::statement::Statement;

/// The block stops after 100 ms, as every batch does. An error rolls back its work and is reported by position, except for lock
/// conflicts, from which the consumer learns to reduce the batch size.
const BLOCK: &str = "#variable_conflict use_column
DECLARE
    aftercommit_batch jsonb := current_setting('aftercommit.batch');
    aftercommit_message jsonb;
    aftercommit_rows int8;
    aftercommit_effect text;
    aftercommit_results text := '';
BEGIN
    BEGIN
        FOR aftercommit_index IN 0 .. jsonb_array_length(aftercommit_batch) - 1 LOOP
            aftercommit_message := aftercommit_batch -> aftercommit_index;
            aftercommit_effect := '0';
            CASE (aftercommit_message ->> 0)::int {routes} END CASE;
            aftercommit_results := aftercommit_results || aftercommit_effect;
            EXIT WHEN clock_timestamp() > statement_timestamp() + interval '0.1 s';
        END LOOP;
    EXCEPTION
        WHEN transaction_rollback OR lock_not_available THEN RAISE;
        WHEN OTHERS THEN aftercommit_results := aftercommit_results || '!';
    END;
    PERFORM set_config('aftercommit.batch', aftercommit_results, true);
END";

/// How the block ended.
pub(super) enum Ran {
    /// For each of the first messages, whether it affected a row. The others were not started.
    Applied(Vec<bool>),
    /// The message at this index failed, and no message has had an effect.
    FailedAt(usize),
}

/// The variable that holds a route's parameter.
pub(super) fn variable(index: usize) -> String {
    format!("aftercommit_{index}")
}

/// The code that runs one statement. `parameters` are the indexes and types of its variables.
///
/// `inline` has variables for placeholders, and is planned once for a batch. PL/pgSQL cannot discard the rows of such a statement, so
/// one that returns rows runs as `dynamic`, which has numbered placeholders.
pub(super) fn code(
    statement: &Statement,
    parameters: &[(usize, &str)],
    inline: Option<String>,
    dynamic: &str,
) -> String {
    let declare = |(index, name): &(usize, &str)| {
        let text = format!("aftercommit_message ->> {}", index + 1);
        let value =
            if *name == "bytea" { format!("decode({text}, 'base64')") } else { format!("({text})::{name}") };
        format!("{} {name} := {value};", variable(*index))
    };
    let run = inline.unwrap_or_else(|| {
        let variables = Vec::from_iter(parameters.iter().map(|(index, _)| variable(*index))).join(", ");
        format!(
            "EXECUTE {} {} {variables}",
            literal(dynamic),
            if variables.is_empty() { "" } else { "USING" }
        )
    });
    // A procedure reports no number of rows.
    let count = if statement.is_call() {
        "aftercommit_rows := 1"
    } else {
        "GET DIAGNOSTICS aftercommit_rows = ROW_COUNT"
    };
    let no_row = if statement.requires_row() { "ELSE RAISE EXCEPTION 'no row was affected';" } else { "" };
    // The statement may end with a comment.
    format!(
        "DECLARE {} BEGIN {run}\n; {count}; IF aftercommit_rows > 0 THEN aftercommit_effect := '1'; {no_row} END IF; END;\n",
        String::from_iter(parameters.iter().map(declare))
    )
}

/// Whether the server compiles this code, which it does not without the privilege to use PL/pgSQL. `conn` is in a transaction.
pub(super) async fn is_accepted(conn: &mut PgConnection, code: &str) -> Result<bool, sqlx::Error> {
    let mut savepoint = conn.begin().await?;
    let ran = run(&mut savepoint, &BTreeMap::from([(0, code.to_owned())]), &[]).await;
    savepoint.rollback().await?;
    match ran {
        Err(sqlx::Error::Database(_)) => Ok(false),
        ran => ran.map(|_| true),
    }
}

/// A message as the block reads it, or `None` if a value has a NUL, which PostgreSQL refuses in text.
pub(super) fn encode(route: usize, values: &[Value]) -> Option<String> {
    let mut fields = vec![Json::from(route)];
    for value in values {
        fields.push(match value {
            Value::Text(Some(text)) if text.contains('\0') => return None,
            Value::Text(text) => text.as_deref().into(),
            Value::Integer(integer) => (*integer).into(),
            Value::Boolean(boolean) => (*boolean).into(),
            Value::Bytes(bytes) => bytes.as_ref().map(|bytes| STANDARD.encode(bytes)).into(),
        });
    }
    Some(Json::from(fields).to_string())
}

/// Runs [encoded](encode) messages in order. `routes` has the code of each of their routes.
pub(super) async fn run(
    db: &mut PgConnection,
    routes: &BTreeMap<usize, String>,
    messages: &[&str],
) -> Result<Ran, sqlx::Error> {
    let bind = sqlx::query("SELECT FROM set_config('aftercommit.batch', $1, true)");
    bind.bind(format!("[{}]", messages.join(","))).execute(&mut *db).await?;
    let cases = routes.iter().fold(String::new(), |mut cases, (route, code)| {
        let _ = write!(cases, "WHEN {route} THEN NULL; {code}");
        cases
    });
    let sql = format!(
        "DO {}; SELECT current_setting('aftercommit.batch')",
        literal(&BLOCK.replace("{routes}", &cases))
    );
    let rows = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(db).await?;
    let results: &str = rows.first().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?;
    Ok(match results.find('!') {
        Some(index) => Ran::FailedAt(index),
        None => Ran::Applied(results.bytes().map(|effect| effect == b'1').collect()),
    })
}

fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}
