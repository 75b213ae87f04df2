//! The last applied event of each aggregate.

use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::SequenceStore;
use aftercommit_inbox::driver::Advance;
use async_trait::async_trait;

use crate::connection::Connection;
use crate::engine::Engine;
use crate::store::ModelStore;

pub(crate) fn last_applied(db: &Engine, consumer: &ConsumerName, aggregate: &str) -> i64 {
    db.sequences.get(&(consumer.clone(), aggregate.to_owned())).map_or(0, |(last, _)| *last)
}

#[async_trait]
impl SequenceStore for ModelStore {
    /// An early event locks or inserts its aggregate's row too.
    async fn advance_from(
        &self,
        db: &mut Connection,
        consumer: &ConsumerName,
        source: &str,
        aggregate: &str,
        sequence: i64,
        anywhere: bool,
    ) -> Result<Advance, StoreError> {
        let key = (consumer.clone(), aggregate.to_owned());
        let source = source.to_owned();
        let previous = sequence.saturating_sub(1);
        let statement = move |db: &mut Engine| {
            db.sequences.upsert(&key, (if anywhere { previous } else { 0 }, Vec::new()), |(last, sources)| {
                if *last != previous {
                    return Advance::After(*last);
                }
                *last = sequence;
                if let Err(index) = sources.binary_search(&source) {
                    sources.insert(index, source.clone());
                }
                Advance::Next
            })
        };
        db.run("advancing a sequence", statement).await
    }

    async fn sources_of(
        &self,
        db: &mut Connection,
        consumer: &ConsumerName,
        aggregate: &str,
    ) -> Result<Vec<String>, StoreError> {
        let key = (consumer.clone(), aggregate.to_owned());
        db.run("reading an aggregate's sources", move |db| {
            Ok(db.sequences.get(&key).cloned().unwrap_or_default().1)
        })
        .await
    }

    async fn last_applied(
        &self,
        consumer: &ConsumerName,
        aggregates: &[String],
    ) -> Result<Vec<i64>, StoreError> {
        if aggregates.is_empty() {
            return Ok(Vec::new());
        }
        self.read("reading sequences", |db| {
            aggregates.iter().map(|id| last_applied(db, consumer, id)).collect()
        })
        .await
    }

    async fn skip(
        &self,
        consumer: &ConsumerName,
        aggregate: &str,
        sequence: i64,
    ) -> Result<bool, StoreError> {
        let key = (consumer.clone(), aggregate.to_owned());
        self.change("skipping a sequence number", move |db| {
            db.sequences.upsert(&key, (i64::MIN, Vec::new()), |(last, _)| {
                let is_behind = *last < sequence;
                *last = sequence.max(*last);
                is_behind
            })
        })
        .await
    }
}
