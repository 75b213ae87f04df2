//! SQLite's [`Dialect`].

use crate::clock::Clock;
use crate::syntax::Dialect;

pub(super) const DIALECT: Dialect = Dialect {
    clock: Clock::SQLITE,
    text: |text| format!("CAST(x'{}' AS TEXT)", hex::encode(text)),
    character: "char",
    bytes: |bytes| format!("x'{}'", hex::encode(bytes)),
    as_json: "",
    contains: |column, text| format!("instr(lower({column}), {text}) > 0"),
    any_of: Some(|query| format!("IN ({query})")),
    least: "min",
    server_run: "''",
    for_update: "",
    for_update_skip_locked: "",
    is_mysql: false,
};
