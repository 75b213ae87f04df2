//! PostgreSQL's [`Dialect`].

use super::prepared::Literal;
use crate::clock::Clock;
use crate::syntax::Dialect;

pub(super) const DIALECT: Dialect = Dialect {
    clock: Clock::POSTGRES,
    text: |text| Literal::text(text).into_sql(),
    character: "chr",
    bytes: |bytes| format!("decode('{}', 'hex')", hex::encode(bytes)),
    as_json: "::json",
    contains: |column, text| format!("strpos(lower({column} COLLATE \"C\"), {text}) > 0"),
    any_of: Some(|query| format!("= ANY (ARRAY({query}))")),
    least: "least",
    // The postmaster outlives the crash of another server process, but the recovery then ends at another position. Aurora does not
    // support that function.
    server_run: "concat(extract(epoch FROM pg_postmaster_start_time()), ' ', \
        CASE WHEN to_regprocedure('aurora_version()') IS NULL THEN pg_last_wal_replay_lsn() END)",
    for_update: "FOR UPDATE",
    for_update_skip_locked: "FOR UPDATE SKIP LOCKED",
    is_mysql: false,
};
