//! The handler for `max_batch` on MySQL and MariaDB. It sends the messages of a batch together, in a [`Script`].
//!
//! A message that fails there runs again by itself, which gives the same error as without a batch.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use aftercommit::core::RouteSummary;
use aftercommit::sql::MySqlInbox;
use aftercommit::sql::sqlx::{self, MySqlConnection};
use aftercommit::{BatchHandler, Consumer, Failure, Handled, Handler as _, Message};
use async_trait::async_trait;

use super::Context;
use super::argument::Argument;
use super::script::{Execution, Ran, Script};
use crate::converter;
use crate::converter::Read;
use crate::handler::{BuildConsumer, SqlHandler};

impl BuildConsumer for MySqlInbox {
    fn consumer(&self, handler: SqlHandler<Self>, max_batch: usize) -> Consumer<Self> {
        let fits_script = |route| handler.statements(route).all(|it| it.mysql.fits_script);
        if max_batch > 1 && (0..handler.mapping.routes.len()).all(fits_script) {
            Consumer::batch(self.clone(), Batched(handler))
        } else {
            Consumer::new(self.clone(), handler)
        }
    }
}

struct Batched(SqlHandler<MySqlInbox>);

impl Batched {
    /// Returns `false` if the message has to run by itself, or in the next script.
    async fn add(
        &self,
        db: &mut MySqlConnection,
        script: &mut Script<'_>,
        message: &Message,
        read: &Read,
    ) -> Result<bool, sqlx::Error> {
        let (Ok(route), Ok(values), false) =
            (&read.mapped.route, &read.mapped.values, read.has_failed_in_batch.load(Ordering::Relaxed))
        else {
            return Ok(false);
        };
        let Ok(values) = self.0.values(*route, values, message) else { return Ok(false) };
        let statements = Vec::from_iter(self.0.to_run(*route));
        let route = &self.0.mapping.routes[*route];
        // It sends no query, because the zone has a fixed offset if there are times.
        let Ok(times) = self.0.setup.zone.localize(db, &route.parameters, &values).await else {
            return Ok(false);
        };
        let (context, mut executions) = (Context { times, row_count: 0 }, Vec::new());
        for (_, statement, prepared) in &statements {
            let values = Vec::from_iter(prepared.parameters.iter().map(|index| &values[*index]));
            let Ok(arguments) = Argument::all(prepared, &values, &context) else { return Ok(false) };
            executions.push(Execution {
                sql: prepared.mysql.decimals.render(&prepared.sql, &values),
                arguments: prepared.parameters.iter().copied().zip(arguments).collect(),
                requires_row: statement.requires_row(),
                compares_text: prepared.mysql.compares_text,
            });
        }
        script.add(&executions)
    }

    /// Applies the first messages together, and returns their number; 0 if the first has to run by itself.
    async fn apply(&self, db: &mut MySqlConnection, messages: &[&Message]) -> Result<usize, sqlx::Error> {
        let reads: Vec<Arc<Read>> =
            messages.iter().map_while(|it| converter::read(&self.0.mapping, it).ok()).collect();
        loop {
            let (mut script, mut count) = (Script::new(&self.0.setup), 0);
            while count < reads.len() && self.add(db, &mut script, messages[count], &reads[count]).await? {
                count += 1;
            }
            if count < 2 {
                return Ok(0);
            }
            match script.run(&self.0.store, db).await? {
                Ran::Applied(effects) => {
                    for (read, has_effect) in reads.iter().zip(&effects) {
                        read.has_effect.store(*has_effect, Ordering::Relaxed);
                    }
                    return Ok(effects.len());
                }
                // The next script ends before the first of them.
                Ran::Failed(indexes) => {
                    for index in indexes {
                        reads[index].has_failed_in_batch.store(true, Ordering::Relaxed);
                    }
                }
            }
        }
    }
}

#[async_trait]
impl BatchHandler<MySqlInbox> for Batched {
    fn may_stop_early(&self) -> bool {
        true
    }

    fn routes(&self) -> Option<Vec<RouteSummary>> {
        self.0.routes()
    }

    fn ignores(&self, message: &Message) -> bool {
        self.0.ignores(message)
    }

    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        self.0.has_route(event_type, version)
    }

    async fn handle(&self, db: &mut MySqlConnection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        let Some(first) = messages.first() else { return Ok(Vec::new()) };
        match self.apply(db, messages).await {
            Ok(0) => Ok(vec![self.0.handle(db, first).await?]),
            Ok(count) => Ok(vec![Handled::Applied; count]),
            Err(error) => Err(Failure::caused_by("the statements of a batch failed", error)),
        }
    }
}
