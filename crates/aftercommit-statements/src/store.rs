//! What the program does with a database's statements.

use std::sync::Arc;

use aftercommit::core::ConsumerName;
use aftercommit::core::driver::Choice;
use aftercommit::core::driver::handling::new_event_id;
use aftercommit::inbox::InboxStore;
use aftercommit::inbox::driver::Session as _;
use aftercommit::{Consumer, FailureClass};
use aftercommit_diagnostics::command::{CommandError, dry_run_failed};
use aftercommit_diagnostics::describe;
use aftercommit_mapping::Value;
use async_trait::async_trait;

use crate::dialect::Dialect;
use crate::event_ids::values::with_event_ids;
use crate::handler::{self, BuildConsumer, SqlHandler};
use crate::{Effects, Mapping, Route, Statement, choices, converter};

/// A database that runs statements. Each method prepares them, and fails if the database refuses one or is unavailable.
///
/// # Cancel safety
///
/// The methods are cancel safe, because they commit nothing.
#[async_trait]
pub trait StatementStore: InboxStore {
    /// Checks a statement without running it.
    async fn check_statement(&self, route: &Route, statement: &Statement) -> Result<(), CommandError>;

    /// Creates the consumer that runs the mapping's statements.
    async fn statement_consumer(
        &self,
        name: &ConsumerName,
        mapping: &Arc<Mapping>,
        max_batch: usize,
        effects: Arc<Effects>,
    ) -> Result<Consumer<Self>, CommandError>
    where
        Self: Sized;

    /// Returns the settings that a consumer recorded by release 0.4.0 must state, because their defaults could fail its messages or
    /// change what it stores: `require_row` of an UPDATE, MySQL's time zone, and a table's `version`. It prepares nothing, and may
    /// read the whole outbox.
    async fn unstated_choices(&self, mapping: &Mapping) -> Result<Vec<Choice>, CommandError>;

    /// Begins a transaction for sample messages.
    async fn dry_run(
        &self,
        name: &ConsumerName,
        mapping: &Arc<Mapping>,
    ) -> Result<Box<dyn DryRun>, CommandError>;
}

/// Takes each statement that has run, with its number of affected rows.
pub type Ran<'a> = &'a mut (dyn FnMut(&Statement, u64) + Send);

/// A transaction that is never committed. Its methods fail if the database is unavailable.
#[async_trait]
pub trait DryRun: Send {
    /// Runs a route's statements. If they fail, they are undone, and the inner error says what would become of the message.
    async fn apply(
        &mut self,
        route: usize,
        values: &[Value],
        ran: Ran<'_>,
    ) -> Result<Result<(), String>, CommandError>;

    /// Undoes all changes.
    async fn rollback(&mut self) -> Result<(), CommandError>;
}

/// Not a blanket implementation, so that the handlers are compiled in this crate, with its optimisation level.
macro_rules! statement_store {
    ($store:ty) => {
        #[async_trait]
        impl StatementStore for $store {
            async fn check_statement(
                &self,
                route: &Route,
                statement: &Statement,
            ) -> Result<(), CommandError> {
                handler::prepare(self, route, statement).await.map(drop)
            }

            async fn statement_consumer(
                &self,
                name: &ConsumerName,
                mapping: &Arc<Mapping>,
                max_batch: usize,
                effects: Arc<Effects>,
            ) -> Result<Consumer<Self>, CommandError> {
                Ok(consumer(SqlHandler::prepare(self, name, mapping).await?, name, max_batch, effects))
            }

            async fn unstated_choices(&self, mapping: &Mapping) -> Result<Vec<Choice>, CommandError> {
                choices::unstated(self, mapping).await
            }

            async fn dry_run(
                &self,
                name: &ConsumerName,
                mapping: &Arc<Mapping>,
            ) -> Result<Box<dyn DryRun>, CommandError> {
                let handler = SqlHandler::prepare(self, name, mapping).await?;
                let mut session = self.open().await.map_err(dry_run_failed)?;
                session.begin().await.map_err(dry_run_failed)?;
                Ok(Box::new(Transaction { handler, session, samples: 0 }))
            }
        }
    };
}

#[cfg(feature = "postgres")]
statement_store!(aftercommit::sql::PgInbox);
#[cfg(feature = "mysql")]
statement_store!(aftercommit::sql::MySqlInbox);
#[cfg(feature = "sqlite")]
statement_store!(aftercommit::sql::SqliteInbox);

fn consumer<S: BuildConsumer>(
    handler: SqlHandler<S>,
    name: &ConsumerName,
    max_batch: usize,
    effects: Arc<Effects>,
) -> Consumer<S> {
    let mapping = Arc::clone(&handler.mapping);
    let for_effects = Arc::clone(&mapping);
    let for_breaker = Arc::clone(&mapping);
    let consumer = handler.store.clone().consumer(handler, max_batch);
    let consumer = converter::install(consumer, &mapping, name)
        .on_committed(move |message| effects.committed(&for_effects, message))
        .max_batch(max_batch)
        .circuit_breaker_ignores(move |message| handler::had_no_effect(&for_breaker, message))
        .circuit_breaker_if(handler::may_fail_every_message);
    let mut statements = mapping.routes.iter().flat_map(|route| &route.statements);
    match statements.find(|statement| statement.may_hide_events()) {
        Some(statement) => consumer.refuse_rebuild(format!(
            "the statement at {} could append events again; append them in an INSERT of their own",
            statement.at
        )),
        None => consumer,
    }
}

struct Transaction<S: Dialect> {
    handler: SqlHandler<S>,
    session: S::Session,
    samples: u64,
}

#[async_trait]
impl<S: Dialect> DryRun for Transaction<S> {
    async fn apply(
        &mut self,
        route: usize,
        values: &[Value],
        ran: Ran<'_>,
    ) -> Result<Result<(), String>, CommandError> {
        self.session.savepoint().await.map_err(dry_run_failed)?;
        // A sample ignores the inbox, so it must not meet the events of a real message with its id.
        self.samples += 1;
        let id = new_event_id(self.samples.into());
        let values = with_event_ids(values, &self.handler.mapping.routes[route], &self.handler.consumer, &id);
        let db = self.session.connection();
        let result = match self.handler.run(db, route, &values, ran).await {
            Ok(()) => S::check_deferred(db).await.map_err(|error| format!("retried: {}", describe(&error))),
            Err(failure) if failure.class() == FailureClass::Poison => {
                Err(format!("dead-lettered: {}", failure.chain()))
            }
            Err(failure) => Err(format!("retried: {}", failure.chain())),
        };
        if result.is_ok() {
            self.session.release().await.map_err(dry_run_failed)?;
        } else {
            self.session.rollback_to().await.map_err(dry_run_failed)?;
        }
        Ok(result)
    }

    async fn rollback(&mut self) -> Result<(), CommandError> {
        self.session.rollback().await.map_err(dry_run_failed)
    }
}
