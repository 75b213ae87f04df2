//! Runs the SQL statements of a config file in the inbox transaction, with the values that the file's mapping reads from each message.
//!
//! [`parse`] splits the SQL at its named parameters. Each database's `Dialect` checks and prepares a statement, and a
//! `StatementStore` creates the consumer that runs them.
//!
//! This crate is part of the `aftercommit` program, and is exempt from semver.
#![cfg_attr(
    not(feature = "_database"),
    allow(unused, reason = "without a database, statements are only parsed")
)]

#[cfg(feature = "_database")]
mod choices;
mod converter;
#[cfg(feature = "_database")]
mod dialect;
mod effects;
mod event_ids;
#[cfg(feature = "_database")]
mod handler;
mod insert;
pub mod invisible;
mod location;
#[cfg(feature = "mysql")]
pub mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;
mod statement;
#[cfg(feature = "_database")]
mod store;
mod syntax;
mod update;

pub use converter::install as install_mapping;
pub use effects::{Effects, Totals};
pub use event_ids::derive_event_ids;
pub use location::Location;
pub use statement::{Statement, mysql_error, other_row_error, parse};
#[cfg(feature = "_database")]
pub use store::{DryRun, Ran, StatementStore};
pub use syntax::Syntax;
pub use update::Update;

/// A mapping whose routes run statements.
pub type Mapping = aftercommit_mapping::Mapping<Statement>;

/// The statements of some event types.
pub type Route = aftercommit_mapping::Route<Statement>;
