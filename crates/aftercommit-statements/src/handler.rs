//! The handler that runs a config file's statements.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use aftercommit::core::RouteSummary;
use aftercommit::core::driver::dead_letter::readable;
use aftercommit::core::handling::{is_rebuilding, record_append};
use aftercommit::core::{ConsumerName, Fault, StoreError};
use aftercommit::sql::sqlx;
use aftercommit::sql::sqlx::error::ErrorKind;
use aftercommit::{Consumer, Failure, Handled, Handler, Message};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::describe;
use aftercommit_mapping::{MAX_QUOTED, Value};
use async_trait::async_trait;
use parking_lot::RwLock;

use super::converter;
use super::dialect::{Cause, Dialect, Prepared};
use crate::event_ids::SET_ID;
use crate::event_ids::values::{parameters, with_event_ids};
use crate::statement::Statement;
use crate::{Mapping, Route};

const POOLER_ADVICE: &str =
    "check the database; behind PgBouncer in transaction mode, add pgbouncer=true to its URL";

const FOR_EVERY_MESSAGE: &str = "which fails for every message; repair the database or the statement";

const MAY_BE_REPEATED: &str = "; the outbox may already have this event's id or sequence with other content";

#[derive(Debug, thiserror::Error)]
#[error("check the database's schema and privileges")]
struct SchemaFailure;

/// Selects the failures for which the circuit breaker is always on.
pub(super) fn may_fail_every_message(failure: &Failure) -> bool {
    failure.source().is_some_and(|source| source.is::<SchemaFailure>())
}

/// Whether a committed message had no statement or changed no row, so that its success says nothing about an outage.
pub(super) fn had_no_effect(mapping: &Mapping, message: &Message) -> bool {
    converter::read(mapping, message).is_ok_and(|read| !read.has_effect.load(Ordering::Relaxed))
}

pub(super) struct SqlHandler<S: Dialect> {
    pub(super) mapping: Arc<Mapping>,
    /// The name in the inbox records.
    pub(super) consumer: ConsumerName,
    /// Each statement of each route. It is replaced when its tables change.
    prepared: Vec<Vec<RwLock<Arc<Prepared>>>>,
    pub(super) setup: S::Setup,
    pub(super) store: S,
}

/// Chooses how a database runs the handler: by default, one message at a time.
pub(super) trait BuildConsumer: Dialect {
    /// Creates a consumer that runs the handler's statements.
    fn consumer(&self, handler: SqlHandler<Self>, _max_batch: usize) -> Consumer<Self> {
        Consumer::new(self.clone(), handler)
    }
}

/// Checks a statement against the database.
pub(super) async fn prepare<S: Dialect>(
    store: &S,
    route: &Route,
    statement: &Statement,
) -> Result<Prepared, CommandError> {
    store.prepare(statement, &parameters(route)).await.map_err(|error| {
        if let Some(fault) = store.classify(&error) {
            let error = StoreError::new(fault, "failed to prepare a statement").with_source(error);
            return CommandError::new(error, Some(POOLER_ADVICE));
        }
        let hint =
            if statement.needs_migration() { "; `aftercommit migrate` creates the outbox" } else { "" };
        let mut reason = format!("the database refuses the statement: {}{hint}", describe(&error));
        if statement.event_ids.iter().any(|id| id.is_for_query) {
            reason = format!("{reason}; if it refuses only what was added to derive the event ids, {SET_ID}");
        }
        statement.at.error(reason)
    })
}

impl<S: Dialect> SqlHandler<S> {
    pub(super) async fn prepare(
        store: &S,
        consumer: &ConsumerName,
        mapping: &Arc<Mapping>,
    ) -> Result<Self, CommandError> {
        let mut all = Vec::new();
        for route in &mapping.routes {
            let mut prepared = Vec::new();
            for statement in &route.statements {
                prepared.push(RwLock::new(Arc::new(prepare(store, route, statement).await?)));
            }
            all.push(prepared);
        }
        let setup = store.setup(mapping).await.map_err(|error| {
            let fault = store.classify(&error).unwrap_or(Fault::Refused);
            CommandError::new(
                StoreError::new(fault, "failed to inspect the statements").with_source(error),
                None,
            )
        })?;
        Ok(Self {
            mapping: Arc::clone(mapping),
            consumer: consumer.clone(),
            prepared: all,
            setup,
            store: store.clone(),
        })
    }

    /// A route's statements as they are prepared now.
    pub(super) fn statements(&self, route: usize) -> impl Iterator<Item = Arc<Prepared>> {
        self.prepared[route].iter().map(|slot| Arc::clone(&slot.read()))
    }

    /// The statements that the current call runs, with their indexes in the route. A rebuild skips those of the outbox.
    /// One that may append an event makes the commit wake the relays.
    pub(super) fn to_run(&self, route: usize) -> impl Iterator<Item = (usize, &Statement, Arc<Prepared>)> {
        let skips_events = is_rebuilding();
        let all = self.mapping.routes[route].statements.iter().zip(self.statements(route)).enumerate();
        all.filter(move |(_, (statement, _))| !(skips_events && statement.changes_events()))
            .inspect(|(_, (statement, _))| {
                if statement.uses_outbox() || statement.is_call() {
                    record_append();
                }
            })
            .map(|(index, (statement, prepared))| (index, statement, prepared))
    }

    /// The values that a route's statements bind: those that the mapping has read from the message, and its event ids.
    pub(super) fn values<'a>(
        &self,
        route: usize,
        mapped: &'a [Value],
        message: &Message,
    ) -> Result<Cow<'a, [Value]>, Failure> {
        let route = &self.mapping.routes[route];
        if route.statements.iter().all(|statement| statement.event_ids.is_empty()) {
            return Ok(Cow::Borrowed(mapped));
        }
        let id = message.resolved_id().ok_or_else(|| Failure::poison("no message id"))?;
        Ok(Cow::Owned(with_event_ids(mapped, route, &self.consumer, &id)))
    }

    /// Runs a route's statements with all their [values](Self::values), and passes each with its number of affected rows to `ran`.
    pub(super) async fn run(
        &self,
        db: &mut S::Connection,
        route: usize,
        values: &[Value],
        mut ran: impl FnMut(&Statement, u64) + Send,
    ) -> Result<(), Failure> {
        let slots = &self.prepared[route];
        let statements = self.to_run(route);
        let route = &self.mapping.routes[route];
        let mut context = S::Context::default();
        for (position, (index, statement, prepared)) in statements.enumerate() {
            let slot = &slots[index];
            refuse_epoch_times(route, &prepared, values)?;
            let bound = prepared.parameters.iter().map(|index| &values[*index]).collect();
            let executed = async {
                if position == 0 {
                    context = S::begin_message(db, &self.setup, &route.parameters, values).await?;
                }
                S::execute(db, &prepared, bound, &mut context).await
            };
            let rows = match executed.await {
                Ok(rows) => rows,
                Err(error) => return Err(self.failure(db, route, statement, (slot, &prepared), error).await),
            };
            if rows == 0 && statement.requires_row() {
                return Err(no_row(statement));
            }
            ran(statement, rows);
        }
        Ok(())
    }

    /// The database's words come first, because `dlq list` shows only the start of a reason.
    async fn failure(
        &self,
        db: &mut S::Connection,
        route: &Route,
        statement: &Statement,
        (slot, prepared): (&RwLock<Arc<Prepared>>, &Prepared),
        error: sqlx::Error,
    ) -> Failure {
        let at = &statement.at;
        if self.store.classify(&error).is_some() {
            // Without a stated class, so that the consumer treats it as the deadlock or outage that it is.
            return Failure::caused_by(format!("the statement at {at} failed"), error);
        }
        let reason = |error: &sqlx::Error| format!("{} (the statement at {at}", describe(error));
        if S::may_be_outdated(&error) {
            match self.store.prepare(statement, &parameters(route)).await {
                Ok(current) if current.sql.as_str() == prepared.sql.as_str() => {}
                Ok(current) => {
                    *slot.write() = Arc::new(current);
                    return Failure::infrastructure(format!(
                        "the columns of the statement at {at} have changed; it runs again with their new types"
                    ));
                }
                Err(error) => {
                    return Failure::infrastructure(format!("{}, {FOR_EVERY_MESSAGE})", reason(&error)));
                }
            }
        }
        let reason = reason(&error);
        match self.store.diagnose(db, prepared.sql.as_str(), &error).await.unwrap_or(Cause::Schema) {
            Cause::Statement => return Failure::infrastructure(format!("{reason}, {FOR_EVERY_MESSAGE})")),
            Cause::Schema => return Failure::transient(format!("{reason})")).with_source(SchemaFailure),
            Cause::Value if statement.declared_parameters().next().is_some() => {}
            Cause::Other if may_be_repeated(statement, &error) => {
                return Failure::transient(format!("{reason}){MAY_BE_REPEATED}"));
            }
            Cause::Value | Cause::Other => return Failure::transient(format!("{reason})")),
        }
        // No database specifies which parameter it means.
        let used =
            route.parameters.iter().enumerate().filter(|(index, _)| statement.parameters.contains(index));
        let sources: Vec<_> = used.map(|(_, parameter)| parameter.source.to_string()).collect();
        Failure::poison(format!("{reason}, which binds {})", sources.join(", ")))
    }
}

/// Whether the error may come from the clause that an insert with derived ids has for a repeated event.
fn may_be_repeated(statement: &Statement, error: &sqlx::Error) -> bool {
    let violates_check =
        error.as_database_error().is_some_and(|it| matches!(it.kind(), ErrorKind::CheckViolation));
    violates_check && !statement.event_ids.is_empty()
}

/// It is retried, because another message may still create the row.
fn no_row(statement: &Statement) -> Failure {
    let at = &statement.at;
    Failure::transient(if statement.requires_row_by_default() {
        format!(
            "the UPDATE matched no row (the statement at {at}); if that is expected, add require_row = false"
        )
    } else {
        format!("no row was affected, but require_row is set (the statement at {at})")
    })
}

/// PostgreSQL reads 1700001201 as 1 December of the year 170000. Up to eight digits are a date in ISO 8601's basic format.
pub(super) fn refuse_epoch_times(
    route: &Route,
    prepared: &Prepared,
    values: &[Value],
) -> Result<(), Failure> {
    for &index in &prepared.dates {
        let Value::Text(Some(text)) = &values[index] else { continue };
        let whole = text.trim().split('.').next().unwrap_or_default();
        if whole.len() > 8 && whole.bytes().all(|byte| byte.is_ascii_digit()) {
            let (parameter, text) = (&route.parameters[index], readable(text, MAX_QUOTED));
            return Err(Failure::poison(format!(
                "{} is a number where a date or time is needed: {text}; give :{} the type epoch_seconds, epoch_millis or epoch_micros",
                parameter.source, parameter.name
            )));
        }
    }
    Ok(())
}

#[async_trait]
impl<S: Dialect> Handler<S> for SqlHandler<S> {
    fn routes(&self) -> Option<Vec<RouteSummary>> {
        Some(self.mapping.describe_routes())
    }

    fn ignores(&self, message: &Message) -> bool {
        let is_skipped = |route: &usize| self.mapping.routes[*route].is_skipped();
        converter::read(&self.mapping, message)
            .is_ok_and(|read| read.mapped.route.as_ref().is_ok_and(is_skipped))
    }

    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        self.mapping.route_of_version(event_type, version).is_ok()
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let (read, mut has_effect) = (converter::read(&self.mapping, message)?, false);
        let route = read.mapped.route.clone().map_err(Failure::poison)?;
        let values = read.mapped.values.as_ref().map_err(Failure::poison)?;
        let values = self.values(route, values, message)?;
        self.run(db, route, &values, |statement, rows| has_effect |= rows > 0 || statement.is_call()).await?;
        read.has_effect.store(has_effect, Ordering::Relaxed);
        Ok(Handled::Applied)
    }
}
