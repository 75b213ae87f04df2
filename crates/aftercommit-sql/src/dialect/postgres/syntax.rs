//! PostgreSQL's [`Dialect`].

use super::prepared::Literal;
use crate::clock::Clock;
use crate::syntax::Dialect;

pub(super) const DIALECT: Dialect = Dialect {
    clock: Clock::POSTGRES,
    text: |text| Literal::text(text).into_sql(),
    any_of: Some(|query| format!("= ANY (ARRAY({query}))")),
    for_update: "FOR UPDATE",
    for_update_skip_locked: "FOR UPDATE SKIP LOCKED",
    is_mysql: false,
};
