//! Publishes a batch concurrently, so that no message overtakes an earlier one of its key, even one that fails.

use std::collections::HashMap;

use aftercommit_core::dead_letter::ordering_key;
use aftercommit_core::{Outgoing, PublishError, Publisher, Receipt};
use futures_util::future::join_all;

/// `None` if the message was not published, because an earlier one of its key failed.
type Published = Option<Result<Receipt, PublishError>>;

/// Returns a result for each message.
pub(super) async fn publish(publisher: &dyn Publisher, messages: Vec<Outgoing>) -> Vec<Published> {
    let (mut chains, mut by_key) = (Vec::<Vec<usize>>::new(), HashMap::new());
    for (index, outgoing) in messages.iter().enumerate() {
        let chain = ordering_key::of(&outgoing.message)
            .map_or(chains.len(), |key| *by_key.entry(key).or_insert(chains.len()));
        match chains.get_mut(chain) {
            Some(chain) => chain.push(index),
            None => chains.push(vec![index]),
        }
    }
    if chains.len() < messages.len()
        && let Some(results) = publisher.publish_in_order(&messages).await
    {
        return results.into_iter().map(Some).collect();
    }
    let mut results: Vec<Published> = messages.iter().map(|_| None).collect();
    let publishing = chains.into_iter().map(|chain| one_at_a_time(publisher, &messages, chain));
    for (index, result) in join_all(publishing).await.into_iter().flatten() {
        results[index] = result;
    }
    results
}

async fn one_at_a_time(
    publisher: &dyn Publisher,
    messages: &[Outgoing],
    chain: Vec<usize>,
) -> Vec<(usize, Published)> {
    let mut results = Vec::new();
    for index in chain {
        let result = publisher.publish(messages[index].clone()).await;
        let has_failed = result.is_err();
        results.push((index, Some(result)));
        if has_failed {
            break;
        }
    }
    results
}
