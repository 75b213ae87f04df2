//! The handler for `max_batch` on PostgreSQL. It sends the messages of a batch together, in a [`block`].
//!
//! The block does not say why a message failed. That message runs again by itself, which gives the same error as without a batch.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use aftercommit::core::RouteSummary;
use aftercommit::sql::PgInbox;
use aftercommit::sql::sqlx::postgres::PgConnection;
use aftercommit::{BatchHandler, Failure, Handled, Handler, Message};
use async_trait::async_trait;

use super::block::{self, Ran};
use crate::converter;
use crate::converter::Read;
use crate::handler::{SqlHandler, refuse_epoch_times};

/// The size of the values that are sent together. The server holds several copies of them.
const MAX_BYTES: usize = 8 << 20;

pub(super) struct Batched(pub(super) SqlHandler<PgInbox>);

impl Batched {
    /// The message's values for the block, or `None` if it has to run by itself. Adds its route's code to `routes`.
    fn encode(&self, message: &Message, routes: &mut BTreeMap<usize, String>) -> Option<(Arc<Read>, String)> {
        let read = converter::read(&self.0.mapping, message).ok()?;
        let (route, values) = (*read.mapped.route.as_ref().ok()?, read.mapped.values.as_ref().ok()?);
        if read.has_failed_in_batch.load(Ordering::Relaxed) {
            return None;
        }
        for prepared in self.0.statements(route) {
            refuse_epoch_times(&self.0.mapping.routes[route], &prepared, values).ok()?;
        }
        if let Entry::Vacant(entry) = routes.entry(route) {
            entry
                .insert(self.0.to_run(route).map(|(_, _, it)| it.batch_code.clone()).collect::<Option<_>>()?);
        }
        let values = self.0.values(route, values, message).ok()?;
        let encoded = block::encode(route, &values)?;
        Some((read, encoded))
    }
}

#[async_trait]
impl BatchHandler<PgInbox> for Batched {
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

    async fn handle(&self, db: &mut PgConnection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        let Some(first) = messages.first() else { return Ok(Vec::new()) };
        let (mut routes, mut bytes) = (BTreeMap::new(), 0);
        let encoded =
            messages.iter().filter(|_| messages.len() > 1).map_while(|it| self.encode(it, &mut routes));
        let mut batch = Vec::from_iter(encoded.take_while(|(_, values)| {
            bytes += values.len();
            bytes <= MAX_BYTES
        }));
        while batch.len() > 1 {
            let values = Vec::from_iter(batch.iter().map(|(_, values)| values.as_str()));
            let ran = block::run(db, &routes, &values).await;
            match ran.map_err(|error| Failure::caused_by("the statements of a batch failed", error))? {
                Ran::Applied(effects) => {
                    for ((read, _), has_effect) in batch.iter().zip(&effects) {
                        read.has_effect.store(*has_effect, Ordering::Relaxed);
                    }
                    return Ok(vec![Handled::Applied; effects.len()]);
                }
                Ran::FailedAt(index) => {
                    batch[index].0.has_failed_in_batch.store(true, Ordering::Relaxed);
                    batch.truncate(index);
                }
            }
        }
        Ok(vec![self.0.handle(db, first).await?])
    }
}
