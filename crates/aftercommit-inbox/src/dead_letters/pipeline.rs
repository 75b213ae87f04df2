//! Publishes a batch concurrently, so that no message overtakes an earlier one of its key, even one that fails.

use std::collections::BTreeMap;

use aftercommit_core::driver::dead_letter::ordering_key;
use aftercommit_core::{Outgoing, PublishError, Publisher, Receipt};
use futures_util::future::join_all;

/// `None` if the message was not published, because an earlier one of its key failed.
type Published = Option<Result<Receipt, PublishError>>;

/// Returns a result for each message.
pub(super) async fn publish(publisher: &dyn Publisher, messages: Vec<Outgoing>) -> Vec<Published> {
    let mut results: Vec<Published> = messages.iter().map(|_| None).collect();
    let mut chains = BTreeMap::<_, Vec<_>>::new();
    let mut by_key = BTreeMap::new();
    for (index, (outgoing, result)) in messages.iter().zip(&mut results).enumerate() {
        let first = match ordering_key::of(&outgoing.message) {
            Some(key) => *by_key.entry(key).or_insert(index),
            None => index,
        };
        chains.entry(first).or_default().push((outgoing, result));
    }
    if chains.len() < messages.len()
        && let Some(results) = publisher.publish_in_order(&messages).await
    {
        return results.into_iter().map(Some).collect();
    }
    let publishing = chains.into_values().map(|chain| one_at_a_time(publisher, chain));
    join_all(publishing).await;
    results
}

async fn one_at_a_time(publisher: &dyn Publisher, chain: Vec<(&Outgoing, &mut Published)>) {
    for (outgoing, result) in chain {
        let published = result.insert(publisher.publish(outgoing.clone()).await);
        if published.is_err() {
            break;
        }
    }
}
