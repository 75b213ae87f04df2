//! What differs between the databases.

use std::sync::Arc;

use aftercommit::inbox::InboxStore;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, SqlSafeStr as _, SqlStr};
use aftercommit_mapping::Value;
use aftercommit_mapping::parameter::Parameter;
use async_trait::async_trait;

use crate::Mapping;
use crate::statement::Statement;

#[async_trait]
pub(super) trait Dialect: InboxStore + Clone {
    /// What is read at startup about the statements of all routes.
    type Setup: Default + Send + Sync + 'static;
    /// What the statements of one message share.
    type Context: Default + Send;

    /// Whether statements run in a zone other than UTC that release 0.4.0 would not have used.
    fn has_implied_time_zone(&self) -> bool {
        false
    }

    async fn setup(&self, _: &Mapping) -> Result<Self::Setup, sqlx::Error> {
        Ok(Self::Setup::default())
    }

    /// Runs before a message's first statement. The parameters and values are its route's.
    async fn begin_message(
        _: &mut Self::Connection,
        _: &Self::Setup,
        _: &[Parameter],
        _: &[Value],
    ) -> Result<Self::Context, sqlx::Error> {
        Ok(Self::Context::default())
    }

    /// Prepares a statement without running it. `parameters` are its route's.
    async fn prepare(&self, statement: &Statement, parameters: &[Parameter])
    -> Result<Prepared, sqlx::Error>;

    /// Returns the number of rows that it changed or, for a query, returned.
    async fn execute(
        db: &mut Self::Connection,
        prepared: &Prepared,
        values: Vec<&Value>,
        context: &mut Self::Context,
    ) -> Result<u64, sqlx::Error>;

    /// Whether preparing the statement again could help, because its SQL names the types of columns.
    fn may_be_outdated(_: &sqlx::Error) -> bool {
        false
    }

    /// Fails if a deferred constraint would refuse the commit.
    async fn check_deferred(_: &mut Self::Connection) -> Result<(), sqlx::Error> {
        Ok(())
    }

    /// Finds out why a statement failed on `db`.
    async fn diagnose(
        &self,
        db: &mut Self::Connection,
        sql: &str,
        error: &sqlx::Error,
    ) -> Result<Cause, sqlx::Error>;
}

/// A statement as the database gets it.
pub(super) struct Prepared {
    pub(super) sql: SqlStr,
    /// For each placeholder, the index of its parameter in the route.
    pub(super) parameters: Vec<usize>,
    /// The parameters that the database reads as a date or timestamp.
    pub(super) dates: Vec<usize>,
    /// SQLite reports the previous statement's changes for a query, so its rows have to be counted.
    #[cfg_attr(not(feature = "sqlite"), expect(dead_code))]
    pub(super) returns_rows: bool,
    /// On PostgreSQL, the code that runs it together with other messages' statements, if the server accepts that.
    #[cfg_attr(not(feature = "postgres"), expect(dead_code))]
    pub(super) batch_code: Option<String>,
    #[cfg(feature = "mysql")]
    pub(super) mysql: super::mysql::Plan,
}

impl Prepared {
    /// `sql` comes from the config file and from the database's catalogue, never from a message.
    pub(super) fn new(sql: String, parameters: Vec<usize>) -> Self {
        let sql = AssertSqlSafe(Arc::<str>::from(sql)).into_sql_str();
        Self {
            sql,
            parameters,
            dates: Vec::new(),
            returns_rows: false,
            batch_code: None,
            #[cfg(feature = "mysql")]
            mysql: super::mysql::Plan::default(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The statement cannot succeed for any message.
    Statement,
    /// An object, privilege or value is missing at run time, as in a trigger. Only other messages show whether all are affected.
    Schema,
    /// The database refused a value, which a retry would not change.
    Value,
    Other,
}
