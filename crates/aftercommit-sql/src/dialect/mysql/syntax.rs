//! MySQL's [`Dialect`], and the fragments of SQL that several modules use.

use crate::clock::Clock;
use crate::syntax::Dialect;

pub(super) const DIALECT: Dialect = Dialect {
    clock: Clock::MYSQL,
    text,
    character: "char",
    bytes: |bytes| format!("x'{}'", hex::encode(bytes)),
    as_json: "",
    // The Thai character set has one byte per character and no case beyond ASCII, so the other bytes stay unchanged.
    contains: |column, text| {
        format!("instr(CAST(lower(CONVERT(CAST({column} AS BINARY) USING tis620)) AS BINARY), {text}) > 0")
    },
    any_of: None,
    least: "least",
    // The upper bits of `uuid_short` are the time at which the server started.
    server_run: "concat(@@hostname, ' ', @@server_id, ' ', uuid_short() >> 24)",
    for_update: "FOR UPDATE",
    for_update_skip_locked: "FOR UPDATE SKIP LOCKED",
    is_mysql: true,
};

pub(super) const NOW: &str = Clock::MYSQL.now;

/// Stands where there may be no statement, because MySQL refuses an empty one.
pub(super) const NO_OP: &str = "DO 0";

/// A literal with the same bytes in every `sql_mode` and character set.
pub(super) fn text(text: &str) -> String {
    format!("x'{}'", hex::encode(text))
}
