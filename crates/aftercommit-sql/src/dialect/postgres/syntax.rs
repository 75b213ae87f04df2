//! PostgreSQL's [`Dialect`].

use super::prepared::Literal;
use crate::clock::Clock;
use crate::syntax::Dialect;

pub(super) const DIALECT: Dialect = Dialect {
    clock: Clock::POSTGRES,
    text: |text| Literal::text(text).into_sql(),
    character: "chr",
    bytes: |bytes| format!("decode('{}', 'hex')", hex::encode(bytes)),
    contains: |column, text| format!("strpos(lower({column} COLLATE \"C\"), {text}) > 0"),
    any_of: Some(|query| format!("= ANY (ARRAY({query}))")),
    least: "least",
    for_update: "FOR UPDATE",
    for_update_skip_locked: "FOR UPDATE SKIP LOCKED",
    is_mysql: false,
};
