//! Keeps the tables closed to `PUBLIC`, and to the roles of a web API such as PostgREST.
//!
//! A database's default privileges can grant every new table to those roles. Anyone with the API's public key could then read
//! payloads and append events.

use aftercommit_core::Finding;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgConnection;

/// Returns the REVOKE for the tables in the array `{names}` and their sequences, or no row if they have no such grant.
const OPEN_GRANTS: &str = include_str!("../../../migrations/postgres/open_grants.sql");

/// Returns those of the tables in the array `{names}` that do not exist.
const MISSING: &str = "SELECT name FROM unnest({names}) AS t (name) WHERE to_regclass(name) IS NULL";

/// Replaces the default grants on the tables in the array `{names}` with grants to the login roles that could use them.
const DEFAULT_GRANTS: &str = include_str!("../../../migrations/postgres/0004/default_grants.sql");

/// Surrounds the steps of a script, so that the tables that they create or upgrade are closed.
pub(crate) fn around(steps: &str, tables: &[&str]) -> String {
    let all = format!("ARRAY['{}']", tables.join("', '"));
    let missing = MISSING.replace("{names}", &all);
    let open_grants = OPEN_GRANTS.replace("{names}", "created");
    let default_grants = DEFAULT_GRANTS.replace("{names}", &all);
    format!(
        "DECLARE\n    created text[] := ARRAY({missing});\n    revocation text;\n    exposed record;\n    login_role name;\n\
         BEGIN\n{steps}\
         -- Default privileges must not open the new tables to every role, or to a web API.\n\
         FOR revocation IN {open_grants}LOOP\n    EXECUTE revocation;\nEND LOOP;\n{default_grants}END;\n"
    )
}

/// A grant that a migration has left, or that was made later, is deliberate. It is therefore only reported.
pub(super) async fn finding(
    conn: &mut PgConnection,
    place: &str,
    tables: &[String],
) -> Result<Option<Finding>, sqlx::Error> {
    let what = "they are granted to PUBLIC or to a web API's role, whose users may be able to read payloads, forge events or delete records";
    let finding = |revocation| {
        let fix = format!(
            "make sure that the application's role has its own grants, then run as their owner: {revocation}"
        );
        Finding::warn(place, what, fix)
    };
    Ok(select(conn, OPEN_GRANTS, tables).await?.pop().map(finding))
}

async fn select(conn: &mut PgConnection, sql: &str, tables: &[String]) -> Result<Vec<String>, sqlx::Error> {
    let query = sqlx::query_scalar(AssertSqlSafe(sql.replace("{names}", "$1::text[]")));
    query.bind(tables).persistent(false).fetch_all(conn).await
}
