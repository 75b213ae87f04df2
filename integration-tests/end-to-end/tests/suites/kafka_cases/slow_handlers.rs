//! Handlers that exceed `max.poll.interval.ms`, while members join and leave.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{SettleError, Settled};
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, database, id, outcomes, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until, until_true};
use aftercommit_kafka::{Assignor, Config};
use test_support::broker::{ack_confirmed, ack_each, take};
use tokio::sync::Semaphore;

use super::fixture::{Setup, ack, ids, start};
use crate::support::TestResult;

trials! { "slow_handlers":
    member_stays_while_its_handler_exceeds_the_poll_interval,
    handler_runs_once_across_rebalances_range = rebalance_during_handler(Assignor::Range),
    handler_runs_once_across_rebalances_cooperative = rebalance_during_handler(Assignor::CooperativeSticky),
    settlement_after_a_revocation_is_not_committed,
    next_owner_sees_a_duplicate,
}

/// Must exceed the session timeout.
const POLL_INTERVAL: Duration = Duration::from_secs(7);
const SESSION: Duration = Duration::from_secs(6);
const SLOW: Duration = Duration::from_secs(10);

fn short_timeouts(setup: &Setup) -> Config {
    let config = setup.shared().with_session_timeout(SESSION).unwrap();
    let config = config.with_max_poll_interval(POLL_INTERVAL).unwrap();
    config.with_drain(Duration::from_secs(1)).unwrap()
}

fn handler(slow: Duration) -> TestHandler {
    TestHandler::new(move |id| if id == "slow" { Step::Slow(slow) } else { Step::Apply })
}

async fn send(setup: &Setup) -> Result<Vec<String>, aftercommit_core::BoxError> {
    let mut all = vec!["slow".to_owned()];
    setup.send(0, ["slow"]).await?;
    for partition in 0..3 {
        let ids: Vec<_> = (0..10).map(|number| format!("{partition}-{number}")).collect();
        setup.send(partition, &ids).await?;
        all.extend(ids);
    }
    Ok(all)
}

async fn member_stays_while_its_handler_exceeds_the_poll_interval() -> TestResult {
    // A margin, so that a busy machine does not delay polling beyond the interval.
    const MARGIN: Duration = Duration::from_secs(8);
    let (setup, database, handler) = (Setup::new(3).await?, database().await?, handler(SLOW + MARGIN));
    let all = send(&setup).await?;
    let config = short_timeouts(&setup).with_session_timeout(SESSION + MARGIN)?;
    let config = config.with_max_poll_interval(POLL_INTERVAL + MARGIN)?;
    let member = start(&setup, config, &database, &handler, |consumer| consumer).await?;
    handler.until_called_for("slow").await;
    setup.until_members(1).await;
    // The member must stay in the group and healthy throughout.
    until("the slow message is applied", TIMEOUT, || async {
        let group = setup.describe_group().await.unwrap().unwrap();
        assert!(group.state == "Stable" && group.members.len() == 1, "{group:?}");
        let reasons = member.health().not_ready();
        // On a busy machine the database may be slow.
        assert!(reasons.iter().all(|issue| issue.part == "database"), "{reasons:?}");
        match database.number("SELECT count(*) FROM effects WHERE message_id = 'slow'").await {
            1 => Ok(()),
            _ => Err("not yet".to_owned()),
        }
    })
    .await;
    database.expect_one_effect_each(&all, TIMEOUT).await;
    setup.until_no_lag().await;
    shut_down(member).await?;
    handler.assert_called_once_each(&all);
    assert_eq!(outcomes(&setup.consumer(), "duplicate"), 0);
    database.drop_schema().await;
    Ok(())
}

async fn rebalance_during_handler(assignor: Assignor) -> TestResult {
    let (setup, database, handler) = (Setup::new(3).await?, database().await?, handler(SLOW));
    let all = send(&setup).await?;
    let config = || short_timeouts(&setup).with_assignor(assignor);
    let first = start(&setup, config(), &database, &handler, |consumer| consumer).await?;
    handler.until_called_for("slow").await;
    let second = start(&setup, config(), &database, &handler, |consumer| consumer).await?;
    setup.until_members(2).await;
    setup.send(1, ["between"]).await?;
    shut_down(second).await?;
    setup.until_members(1).await;
    setup.send(2, ["after"]).await?;
    let all: Vec<_> = all.into_iter().chain(["between".to_owned(), "after".to_owned()]).collect();
    database.expect_one_effect_each(&all, TIMEOUT).await;
    setup.until_no_lag().await;
    shut_down(first).await?;
    // The slow message's next owner waited for its claim and saw a duplicate.
    handler.assert_called_once_each(&all);
    database.assert_no_failed_attempts().await;
    database.drop_schema().await;
    Ok(())
}

/// The range assignor gives the only partition to the member whose name sorts first.
fn named(config: Config, name: &str) -> Config {
    config.with_assignor(Assignor::Range).with_client_id(name)
}

async fn settlement_after_a_revocation_is_not_committed() -> TestResult {
    let setup = Setup::new(1).await?;
    setup.send(0, ids(0..10)).await?;
    let drain = Duration::from_millis(300);
    let mut late = setup.source(named(setup.shared(), "z").with_drain(drain)?).await?;
    let mut taken = take(&mut late, 10).await;
    let held = taken.split_off(3);
    ack_confirmed(taken).await;
    let mut early = setup.source(named(setup.shared(), "a")).await?;
    let first = take(&mut early, 7).await;
    let at: Vec<_> = first.iter().map(|delivery| id(&delivery.message)).collect();
    assert_eq!(at, ids(3..10), "the next owner begins at the committed offset");
    for delivery in held {
        assert!(delivery.is_lost());
        let settled = ack(delivery).await;
        assert!(matches!(settled, Err(SettleError::Lost { .. })), "{settled:?}");
    }
    assert_eq!(setup.committed().await?[&0], 3, "a revoked partition's results were committed");
    // The returned partition resumes from the other member's commit, not from this member's old position.
    let mut settled = first.into_iter();
    assert_eq!(ack(settled.next().unwrap()).await?, Settled::Confirmed);
    early.close().await?;
    drop(settled);
    let redelivered = take(&mut late, 6).await;
    assert_eq!(redelivered.iter().map(|delivery| id(&delivery.message)).collect::<Vec<_>>(), ids(4..10));
    ack_each(redelivered).await;
    setup.until_no_lag().await;
    late.close().await?;
    Ok(())
}

async fn next_owner_sees_a_duplicate() -> TestResult {
    let (setup, database) = (Setup::new(1).await?, database().await?);
    let permits = Arc::new(Semaphore::new(0));
    let gate = Arc::clone(&permits);
    let handler =
        TestHandler::new(move |id| if id == "m001" { Step::Wait(Arc::clone(&gate)) } else { Step::Apply });
    setup.send(0, ids(0..4)).await?;
    let drain = Duration::from_millis(300);
    let config = named(setup.shared(), "z").with_drain(drain)?;
    let tune = |consumer: aftercommit_inbox::Consumer<_>| consumer.lanes(2).max_batch(1);
    let late = start(&setup, config, &database, &handler, tune).await?;
    database.expect_one_effect_each(&["m000", "m002", "m003"].map(str::to_owned), TIMEOUT).await;
    let early = start(&setup, named(setup.shared(), "a"), &database, &handler, tune).await?;
    // The new owner sees the later messages as duplicates and waits for the blocked one's claim.
    until_true("the next owner sees duplicates", TIMEOUT, || outcomes(&setup.consumer(), "duplicate") == 2)
        .await;
    assert_eq!(setup.committed().await?[&0], 1);
    permits.add_permits(1);
    database.expect_one_effect_each(&ids(0..4), TIMEOUT).await;
    setup.until_no_lag().await;
    shut_down(late).await?;
    shut_down(early).await?;
    handler.assert_called_once_each(&ids(0..4));
    assert_eq!(outcomes(&setup.consumer(), "duplicate"), 3);
    database.drop_schema().await;
    Ok(())
}
