//! Bulk operations keep the order of each key.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use aftercommit::inbox::dead_letters::{Bulk, DeadLetterError, DeadLetterFilter};
use aftercommit::inbox::driver::dead_letters::{End, Seen, Summary};
use aftercommit::memory::{MemoryBroker, Time};
use aftercommit::{Broker, DeadLetters, FailureClass};
use aftercommit_conformance::driver::faults::{Fault, FaultyBroker, Script};
use tokio::time::Instant;

use crate::fixture::{DEAD, QUEUE, broker, content, dead_letter, dead_letters, ids, keyed, subscription};
use crate::offsets::with_offsets;

const ALL: [&str; 7] = ["a1", "c1", "a2", "b1", "a3", "c2", "a4"];

/// The first character of each id is its key.
async fn server() -> MemoryBroker {
    server_with(false).await
}

async fn server_with(has_derived_keys: bool) -> MemoryBroker {
    let server = broker(Time::Virtual).await;
    for id in ALL {
        dead_letter(&server, &keyed(id, has_derived_keys), FailureClass::Poison).await;
    }
    server
}

fn connect(process: MemoryBroker, has_offsets: bool) -> Arc<dyn Broker> {
    if has_offsets { with_offsets(process) } else { Arc::new(process) }
}

async fn replay(broker: Arc<dyn Broker>, filter: &DeadLetterFilter) -> Option<Summary> {
    DeadLetters::new(broker, subscription())
        .run(filter, &Bulk::replay().force_overtaken(true), |_, _, _| {})
        .await
        .ok()
}

/// The ids in a queue, in order, without the duplicates that an inbox skips.
async fn distinct(server: &MemoryBroker, queue: &str) -> Vec<String> {
    let (messages, mut seen) = (content(server, queue).await, BTreeSet::new());
    let ids =
        messages.iter().map(|message| String::from_utf8_lossy(message.id.as_deref().unwrap()).into_owned());
    ids.filter(|id| seen.insert(id.clone())).collect()
}

async fn assert_replayed_in_order(server: &MemoryBroker, case: &str) {
    let mut replayed = distinct(server, QUEUE).await;
    replayed.sort_by_key(|id| id.as_bytes()[0]);
    assert_eq!(replayed, ["a1", "a2", "a3", "a4", "b1", "c1", "c2"], "{case}");
}

#[tokio::test(start_paused = true)]
async fn fault_at_any_step_keeps_the_order_of_each_key() {
    for (has_offsets, has_derived_keys) in [(false, false), (true, false), (false, true), (true, true)] {
        let server = async || server_with(has_derived_keys).await;
        for filter in [
            DeadLetterFilter::new(),
            DeadLetterFilter::new().message_id("b1"),
            DeadLetterFilter::new().key("c").limit(1),
        ] {
            let faulty = |process, script: &Script| {
                Arc::new(FaultyBroker::new(connect(process, has_offsets), script.clone()))
            };
            let recorded = Script::record();
            replay(faulty(server().await, &recorded), &filter).await.unwrap();
            for point in recorded.trace() {
                for fault in [Fault::Crash, Fault::Fail, Fault::LoseAnswer] {
                    let server = server().await;
                    let (process, script) = (server.connect(), Script::record().with(point.number, fault));
                    tokio::select! {
                        _ = replay(faulty(process.clone(), &script), &filter) => {}
                        _ = script.crashed() => {}
                    }
                    assert!(script.has_fired());
                    process.abandon();
                    replay(connect(server.connect(), has_offsets), &DeadLetterFilter::new()).await.unwrap();
                    assert_replayed_in_order(
                        &server,
                        &format!("{has_offsets} {has_derived_keys} {filter:?} {point:?} {fault:?}"),
                    )
                    .await;
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn removing_one_from_a_log_leaves_the_others_in_order() {
    let server = server().await;
    replay(connect(server.connect(), true), &DeadLetterFilter::new().message_id("b1").limit(1))
        .await
        .unwrap();
    assert_eq!(distinct(&server, DEAD).await, ["a1", "c1", "a2", "a3", "c2", "a4"]);
    assert_eq!(server.depth(DEAD).unwrap().total(), 6);
}

#[tokio::test(start_paused = true)]
async fn replay_does_not_overtake_dead_letters_that_another_reader_holds() {
    let server = server().await;
    let mut other = dead_letters(&server).max_skipped(1).browse(&DeadLetterFilter::new()).await.unwrap();
    other.next().await.unwrap();
    let failed = dead_letters(&server)
        .run(&DeadLetterFilter::new(), &Bulk::replay().force_overtaken(true), |_, _, _| {})
        .await
        .unwrap_err();
    assert!(matches!(failed.error, DeadLetterError::Stalled { .. }), "{failed:?}");
    assert_eq!((failed.summary.replayed, failed.summary.complete), (0, false));
    other.close().await.unwrap();
    assert!(replay(Arc::new(server.connect()), &DeadLetterFilter::new()).await.unwrap().complete);
    assert_replayed_in_order(&server, "").await;
}

#[tokio::test(start_paused = true)]
async fn rate_spaces_the_replays_and_a_limited_run_is_incomplete() {
    let (server, began, mut times) = (server().await, Instant::now(), Vec::new());
    let bulk = Bulk::replay().force_overtaken(true).rate(NonZeroU32::new(2).unwrap());
    let progress = |_: &_, _, summary: &Summary| times.push((summary.replayed, began.elapsed()));
    let summary =
        dead_letters(&server).run(&DeadLetterFilter::new().limit(3), &bulk, progress).await.unwrap();
    assert_eq!(times, [(1, 0), (2, 500), (3, 1000)].map(|(count, at)| (count, Duration::from_millis(at))));
    assert_eq!((summary.end, summary.complete), (Some(End::Limit), false));
}

#[tokio::test(start_paused = true)]
async fn transfer_removes_only_the_batches_that_were_stored() {
    let (server, mut stored) = (server().await, Vec::new());
    let mut taking = dead_letters(&server).max_skipped(3).take(&DeadLetterFilter::new()).await.unwrap();
    let store = |batch: Vec<Seen>| {
        std::future::ready(if stored.is_empty() {
            stored.extend(batch.into_iter().map(|seen| seen.letter.message_id.unwrap().to_string()));
            Ok(())
        } else {
            Err(aftercommit::core::BoxError::from("the commit failed"))
        })
    };
    taking.transfer(store).await.unwrap_err();
    taking.close().await.unwrap();
    assert_eq!(stored, ALL[..3]);
    assert_eq!(ids(&server, DEAD).await, ["a3", "a4", "b1", "c2"]);
}
