//! How far a partition runs ahead of an unsettled message, and how partitions share the prefetch.

use std::collections::{BTreeMap, BTreeSet};

use aftercommit_core::{Delivery, Settled, Source};
use aftercommit_end_to_end::test_consumer::id;
use aftercommit_end_to_end::until::TIMEOUT;
use aftercommit_kafka::connect;
use test_support::broker::{take, take_one};
use tokio::time::timeout;

use super::fixture::{QUIET, Setup, ack};
use crate::support::TestResult;

trials! { "prefetch":
    unsettled_message_stalls_only_its_partition,
    partitions_take_turns_at_a_free_prefetch_slot,
}

const AHEAD: usize = 30;
const PREFETCH: u16 = 10;

async fn narrow(setup: &Setup) -> Result<Box<dyn Source>, aftercommit_core::BoxError> {
    let config = setup.config().with_run_ahead(AHEAD)?;
    Ok(connect(config).await?.source(&setup.subscription().with_prefetch(PREFETCH)?).await?)
}

async fn settle(deliveries: Vec<Delivery>) -> Result<Vec<Settled>, aftercommit_core::BoxError> {
    let acks = deliveries.into_iter().map(ack);
    Ok(futures_util::future::try_join_all(acks).await?)
}

async fn unsettled_message_stalls_only_its_partition() -> TestResult {
    let setup = Setup::new(2).await?;
    let of = |partition: i32, range: std::ops::Range<usize>| {
        range.map(move |number| format!("{partition}-{number:03}")).collect::<Vec<_>>()
    };
    for partition in 0..2 {
        setup.send(partition, of(partition, 0..200)).await?;
    }
    let mut source = narrow(&setup).await?;
    let (mut open, mut seen) = (None, BTreeMap::<char, usize>::new());
    loop {
        let is_all = seen.get(&'1') == Some(&200) && seen.get(&'0') >= Some(&AHEAD);
        let wait = if is_all { QUIET } else { TIMEOUT };
        let Ok(batch) = timeout(wait, source.recv(5)).await else { break };
        let mut settled = Vec::new();
        for delivery in batch? {
            let id = id(&delivery.message);
            *seen.entry(id.chars().next().unwrap()).or_default() += 1;
            if id == "0-000" { open = Some(delivery) } else { settled.push(delivery) }
        }
        settle(settled).await?;
    }
    let stopped = seen[&'0'];
    assert_eq!(seen[&'1'], 200, "the other partition stopped, too");
    // Deliveries already buffered when the limit is reached add to it.
    assert!((AHEAD..=AHEAD + usize::from(PREFETCH) + 1).contains(&stopped), "stopped after {stopped}");
    assert_eq!(setup.committed().await?.get(&0).copied().unwrap_or_default(), 0);
    ack(open.unwrap()).await?;
    let mut left = 200 - stopped;
    while left > 0 {
        let taken = take(&mut source, left.min(5)).await;
        left -= taken.len();
        settle(taken).await?;
    }
    setup.until_no_lag().await;
    source.close().await?;
    Ok(())
}

/// Holds whichever partition is polled first.
async fn partitions_take_turns_at_a_free_prefetch_slot() -> TestResult {
    let setup = Setup::new(3).await?;
    for partition in 0..3 {
        setup.send(partition, (0..300).map(|number| format!("{partition}-{number}"))).await?;
    }
    let mut source = narrow(&setup).await?;
    let (mut fetched, mut turns) = (BTreeSet::new(), BTreeMap::<String, usize>::new());
    while turns.values().sum::<usize>() < 90 {
        let delivery = take_one(&mut source).await;
        let partition = id(&delivery.message)[..1].to_owned();
        fetched.insert(partition.clone());
        // Counts only once every partition has been fetched.
        if fetched.len() == 3 {
            *turns.entry(partition).or_default() += 1;
        }
        ack(delivery).await?;
    }
    assert!(turns.len() == 3 && turns.values().all(|turns| *turns >= 20), "{turns:?}");
    drop(source);
    Ok(())
}
