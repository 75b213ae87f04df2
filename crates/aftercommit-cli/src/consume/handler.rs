//! The handler that runs a config file's statements.

use std::sync::Arc;

use aftercommit::core::StoreError;
use aftercommit::inbox::InboxStore;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, SqlSafeStr as _, SqlStr};
use aftercommit::{Failure, Handled, Handler, Message};
use aftercommit_diagnostics::describe;
use async_trait::async_trait;

use super::value::{self, Bound, Value};
use crate::config::parameter::Parameter;
use crate::config::statement::Statement;
use crate::config::{Config, Route};
use crate::error::CliError;
use crate::json::Pointer;

const POOLER_ADVICE: &str =
    "check the database; behind PgBouncer in transaction mode, add pgbouncer=true to its URL";

/// What differs between the databases.
#[async_trait]
pub(super) trait Dialect: InboxStore + Clone {
    async fn create_tables(&self) -> Result<(), StoreError>;

    /// Prepares a statement without running it, and returns its SQL. `parameters` has one entry for each occurrence.
    async fn prepare(&self, statement: &Statement, parameters: &[&Parameter]) -> Result<String, sqlx::Error>;

    async fn execute(db: &mut Self::Connection, sql: SqlStr, values: Vec<&Value>) -> Result<(), sqlx::Error>;

    /// Finds out why a statement failed on `db`.
    async fn diagnose(
        &self,
        db: &mut Self::Connection,
        sql: &str,
        error: &sqlx::Error,
    ) -> Result<Cause, sqlx::Error>;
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

#[derive(Debug, thiserror::Error)]
#[error("check the database's schema and privileges")]
struct SchemaFailure;

/// Selects the failures for which the circuit breaker is always on.
pub(super) fn may_fail_every_message(failure: &Failure) -> bool {
    failure.source().is_some_and(|source| source.is::<SchemaFailure>())
}

pub(super) struct SqlHandler<S> {
    routes: Vec<Route>,
    /// The SQL of each statement of each route.
    sql: Vec<Vec<SqlStr>>,
    event_type: Option<Pointer>,
    store: S,
}

impl<S: Dialect> SqlHandler<S> {
    /// Checks the config file against the database.
    pub(super) async fn prepare(store: &S, config: &Config) -> Result<Self, CliError> {
        if let Some((_, at)) = config.lanes.as_ref().filter(|(lanes, _)| *lanes > store.max_sessions()) {
            return Err(at.error(format!("the maximum on {} is {}", store.product(), store.max_sessions())));
        }
        let mut all = Vec::new();
        for route in &config.routes {
            let mut prepared = Vec::new();
            for statement in &route.statements {
                let parameters: Vec<_> =
                    statement.parameters.iter().map(|index| &route.parameters[*index]).collect();
                let sql = store.prepare(statement, &parameters).await.map_err(|error| {
                    match store.classify(&error) {
                        Some(fault) => CliError::new(
                            StoreError::new(fault, "failed to prepare a statement").with_source(error),
                            Some(POOLER_ADVICE),
                        ),
                        None => statement
                            .at
                            .error(format!("the database refuses the statement: {}", describe(&error))),
                    }
                })?;
                // The text comes from the config file and from the database's catalogue, never from a message.
                prepared.push(AssertSqlSafe(Arc::<str>::from(sql)).into_sql_str());
            }
            all.push(prepared);
        }
        Ok(Self {
            routes: config.routes.clone(),
            sql: all,
            event_type: config.event_type.clone(),
            store: store.clone(),
        })
    }

    fn bind(&self, message: &Message) -> Result<Arc<Bound>, Failure> {
        message.decode_once(|message| {
            value::bind(message, self.event_type.as_ref(), &self.routes).map_err(Failure::poison)
        })
    }

    /// The database's words come first, because `dlq list` shows only the start of a reason.
    async fn failure(
        &self,
        db: &mut S::Connection,
        bound: &Bound,
        statement: &Statement,
        sql: &str,
        error: sqlx::Error,
    ) -> Failure {
        let at = &statement.at;
        if self.store.classify(&error).is_some() {
            // Without a stated class, so that the consumer treats it as the deadlock or outage that it is.
            return Failure::caused_by(format!("the statement at {at} failed"), error);
        }
        let reason = format!("{} (the statement at {at}", describe(&error));
        match self.store.diagnose(db, sql, &error).await.unwrap_or(Cause::Schema) {
            Cause::Statement => {
                return Failure::infrastructure(format!(
                    "{reason}, which fails for every message; repair the database or the statement)"
                ));
            }
            Cause::Schema => return Failure::transient(format!("{reason})")).with_source(SchemaFailure),
            Cause::Value if !statement.parameters.is_empty() => {}
            Cause::Value | Cause::Other => return Failure::transient(format!("{reason})")),
        }
        // Neither database says which parameter it means.
        let parameters = self.routes[bound.route].parameters.iter().enumerate();
        let used = parameters.filter(|(index, _)| statement.parameters.contains(index));
        let sources: Vec<_> = used.map(|(_, parameter)| parameter.source.to_string()).collect();
        Failure::poison(format!("{reason}, which binds {})", sources.join(", ")))
    }
}

#[async_trait]
impl<S: Dialect> Handler<S> for SqlHandler<S> {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.bind(message).map(drop)
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let bound = self.bind(message)?;
        for (statement, sql) in self.routes[bound.route].statements.iter().zip(&self.sql[bound.route]) {
            let values = statement.parameters.iter().map(|index| &bound.values[*index]).collect();
            if let Err(error) = S::execute(db, sql.clone(), values).await {
                return Err(self.failure(db, &bound, statement, sql.as_str(), error).await);
            }
        }
        Ok(Handled::Applied)
    }
}
