//! Describes the errors of the broker's statements, and maps them to the core error types.

use std::error::Error as _;

use aftercommit_core::{BrokerError, Fault, StoreError};

use super::PRODUCT;
use crate::dialect::postgres::fault;

const UNDEFINED_TABLE: &str = "42P01";
const UNDEFINED_COLUMN: &str = "42703";
const INSUFFICIENT_PRIVILEGE: &str = "42501";

pub(super) const MIGRATE: &str =
    "declare a subscription, or create them with `aftercommit migrate --broker URL`";

/// `call` is what the statement was doing.
pub(super) fn of_statement(call: &str, source: sqlx::Error) -> StoreError {
    let what = match fault::code(&source) {
        Some(UNDEFINED_TABLE) => format!("{call} failed: the broker's tables do not exist; {MIGRATE}"),
        Some(UNDEFINED_COLUMN) => {
            format!(
                "{call} failed: the broker's tables are from an earlier release; run `aftercommit migrate --broker URL`"
            )
        }
        Some(INSUFFICIENT_PRIVILEGE) => format!(
            "{call} failed: the role lacks a privilege; let it create the aftercommit_queue tables, or migrate as the schema's owner and \
             grant it SELECT, INSERT, UPDATE and DELETE on them"
        ),
        _ => format!("{call} failed"),
    };
    StoreError::new(fault::of_statement(&source), what).with_source(source)
}

fn code(error: &StoreError) -> Option<&str> {
    fault::code(error.source()?.downcast_ref()?)
}

pub(super) fn lacks_privilege(error: &StoreError) -> bool {
    code(error) == Some(INSUFFICIENT_PRIVILEGE)
}

/// The text ends with the statement, so that it can be copied.
pub(super) fn missing_privileges(address: String, grant: &str) -> BrokerError {
    let reason = format!("the role lacks privileges on the broker's tables; as their owner, run {grant}");
    BrokerError::Denied { product: PRODUCT, address, reason }
}

/// Without the tables there is no queue, exchange or publisher, which the default stands for.
pub(super) fn unless_unmigrated<T: Default>(result: Result<T, StoreError>) -> Result<T, StoreError> {
    match result {
        Err(error) if code(&error) == Some(UNDEFINED_TABLE) => Ok(T::default()),
        result => result,
    }
}

pub(super) fn of_broker(address: String, error: StoreError) -> BrokerError {
    let reason = error.to_string();
    let is_denied = code(&error).is_some_and(|code| code == INSUFFICIENT_PRIVILEGE || code.starts_with("28"));
    if is_denied {
        return BrokerError::Denied {
            product: PRODUCT,
            address,
            reason: aftercommit_core::driver::chain(&error),
        };
    }
    if error.is_retryable() || error.fault() == Fault::Full {
        return BrokerError::Unreachable { product: PRODUCT, address, reason, source: Some(error.into()) };
    }
    BrokerError::Topology { place: format!("{PRODUCT} at {address}"), reason, source: Some(error.into()) }
}
