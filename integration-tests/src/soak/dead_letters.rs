//! The dead letters at the end.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit_core::{Broker, Subscription};
use tokio::time::timeout;

/// The distinct ids of the first `depth` dead letters.
pub(super) async fn read(broker: &dyn Broker, subscription: &Subscription, depth: usize) -> BTreeSet<String> {
    let subscription = subscription.clone().with_prefetch(u16::MAX).expect("non-zero");
    let mut source = broker.dead_letters(&subscription).await.expect("the dead letters");
    // They are not settled, so they stay in the queue.
    let mut seen = Vec::new();
    while seen.len() < depth {
        let batch = timeout(Duration::from_secs(60), source.recv(usize::MAX)).await;
        seen.extend(batch.expect("all dead letters arrive").expect("a batch"));
    }
    let id = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("UTF-8 ids");
    seen.iter().map(|dead_letter| id(dead_letter.message.id.as_deref().unwrap_or_default())).collect()
}
