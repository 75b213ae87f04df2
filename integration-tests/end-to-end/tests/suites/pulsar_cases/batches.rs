//! Batched entries from other clients. The broker only receives acknowledgements of whole entries.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_end_to_end::test_consumer::{Step, TestHandler, Tune, database, outcomes, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until_eq};
use tokio::sync::Semaphore;

use super::fixture::{Setup, ids, start, start_killable};
use super::python_client::{self, message, named, send, send_batches, send_chunks};
use crate::support::TestResult;

trials! { "batches":
    crash_after_the_first_commit_of_10_loses_none_of_the_others = crash(10, "ZLib"),
    crash_after_the_first_commit_of_100_loses_none_of_the_others = crash(100, "LZ4"),
    crash_after_the_first_commit_of_1000_loses_none_of_the_others = crash(1000, "ZSTD"),
    chunked_message_is_retried_and_applied_once,
}

const ONE_BY_ONE: Tune = |consumer| consumer.lanes(1).max_batch(1);

async fn crash(size: usize, compression: &str) -> TestResult {
    let (setup, database) = (Arc::new(Setup::new(None).await?), database().await?);
    let all = ids(0..size);
    let messages: Vec<_> = all.iter().map(|id| named(id)).collect();
    python_client::run(&setup, vec![send_batches(&setup.topic, size, compression, &messages)]).await?;
    setup.until_entries(1).await;
    let gate = Arc::new(Semaphore::new(0));
    let first =
        TestHandler::new(move |id| if id == "m0000" { Step::Apply } else { Step::Wait(Arc::clone(&gate)) });
    let member = start_killable(&setup, |config| config, &database, &first, ONE_BY_ONE).await?;
    database.expect_one_effect_each(&all[..1], TIMEOUT).await;
    // Kill it while it handles the second message.
    until_eq("the second handler call starts", TIMEOUT, || async { first.count() }, 2).await;
    member.kill();
    setup.until_entries(1).await;
    let second = TestHandler::new(|_| Step::Apply);
    let member = start(&setup, setup.config(), &database, &second, |consumer| consumer).await?;
    // Slow: the others were held by a crashed process, so each now runs in its own transaction.
    database.expect_one_effect_each(&all, TIMEOUT * 2).await;
    setup.until_no_backlog().await;
    shut_down(member).await?;
    assert_eq!(second.count(), size - 1, "the committed message must not be handled again");
    assert_eq!(outcomes(setup.consumer(), "duplicate"), 1);
    database.drop_schema().await;
    Ok(())
}

async fn chunked_message_is_retried_and_applied_once() -> TestResult {
    let (setup, database) = (Setup::new(None).await?.with_tier().await?, database().await?);
    let before = ids(0..5).iter().map(|id| named(id)).collect::<Vec<_>>();
    let after = ids(5..10).iter().map(|id| named(id)).collect::<Vec<_>>();
    let large: Vec<u8> = (0..6_000_000_u32).map(|at| at.to_le_bytes()[at as usize % 4]).collect();
    let large = [message(&large, &serde_json::json!({"messageId": "m0010"}))];
    let topic = &setup.topic;
    let steps = vec![send(topic, &before), send_chunks(topic, &large), send(topic, &after)];
    python_client::run(&setup, steps).await?;
    setup.until_entries(12).await;
    // Its copy is too large for the retry topic.
    let has_failed = AtomicBool::new(false);
    let handler = TestHandler::new(move |id| {
        if id == "m0010" && !has_failed.swap(true, Ordering::SeqCst) { Step::Fail } else { Step::Apply }
    });
    let member = start(&setup, setup.config(), &database, &handler, ONE_BY_ONE).await?;
    database.expect_one_effect_each(&ids(0..11), TIMEOUT).await;
    setup.until_no_backlog().await;
    shut_down(member).await?;
    assert_eq!(handler.count(), 12);
    assert_eq!(outcomes(setup.consumer(), "parked"), 0);
    database.drop_schema().await;
    Ok(())
}
