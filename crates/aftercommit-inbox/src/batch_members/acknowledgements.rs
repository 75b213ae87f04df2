//! Records that a batch member was acknowledged. The broker does not redeliver it, so a later copy is another member.

use std::collections::BTreeSet;
use std::sync::Arc;

use aftercommit_core::driver::identity::batch_member::Identical;
use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{BoxFuture, ConsumerName, Delivery, MessageId};
use parking_lot::Mutex;

use super::{acknowledgement_id, ambiguity, member};
use crate::lane::transaction::claim;
use crate::settings::Settings;
use crate::store::StoreError;
use crate::store::erased::{AnySession, AnyStore};

type Write = dyn Fn(Vec<MessageId>) -> BoxFuture<'static, Result<(), StoreError>> + Send + Sync;

pub(crate) struct Acknowledgements {
    settings: Settings,
    write: Box<Write>,
    waiting: Mutex<Vec<MessageId>>,
    /// The ids whose write failed. Locked during a write, so that concurrent acknowledgements share one connection and one commit.
    unwritten: tokio::sync::Mutex<BTreeSet<MessageId>>,
}

impl Acknowledgements {
    pub(crate) fn new(store: Arc<dyn AnyStore>, consumer: ConsumerName, settings: Settings) -> Self {
        let write: Box<Write> = Box::new(move |ids| {
            let store = Arc::clone(&store);
            let consumer = consumer.clone();
            Box::pin(async move {
                let mut session = store.open().await?;
                insert(&mut *session, &consumer, &ids).await.inspect_err(|_| session.discard())
            })
        });
        Self { settings, write, waiting: Mutex::default(), unwritten: tokio::sync::Mutex::default() }
    }

    /// Returns the id to [record](Self::record) after this delivery is acknowledged, if it needs one.
    pub(crate) fn id_of(&self, delivery: &Delivery) -> Option<MessageId> {
        // The others have a marker, or no identical member.
        member(delivery, &self.settings)
            .filter(|member| member.identical == Identical::Possible && ambiguity(delivery).is_none())
            .and_then(|member| acknowledgement_id(member).ok())
    }

    /// After a failure, the next call writes the record. Not cancel safe.
    pub(crate) async fn record(&self, id: MessageId) {
        self.waiting.lock().push(id);
        let mut unwritten = self.unwritten.lock().await;
        let waiting = std::mem::take(&mut *self.waiting.lock());
        if waiting.is_empty() {
            return;
        }
        unwritten.extend(waiting);
        match (self.write)(Vec::from_iter(unwritten.iter().cloned())).await {
            Ok(()) => unwritten.clear(),
            Err(error) => {
                tracing::warn!(error = %inert(chain(&error)), "failed to record the acknowledgement of batch members");
            }
        }
    }
}

async fn insert(
    session: &mut dyn AnySession,
    consumer: &ConsumerName,
    ids: &[MessageId],
) -> Result<(), StoreError> {
    let claimed = claim(session, consumer, &Vec::from_iter(ids)).await?;
    let new = Vec::from_iter(ids.iter().zip(claimed).filter_map(|(id, is_new)| is_new.then_some(id)));
    if new.is_empty() { session.rollback().await } else { session.prove_and_commit(consumer, &new).await }
}
