//! Groups with several members: rebalances with messages in flight, and static membership.

use std::time::Duration;

use aftercommit_core::{Settled, SourceError};
use aftercommit_end_to_end::test_consumer::{
    Step, TestHandler, database, id, outcomes, settlements, shut_down,
};
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::ConsumerError;
use aftercommit_kafka::{Assignor, Config};
use test_support::broker::take_one;
use tokio::time::timeout;

use super::fixture::{Setup, ack, start};
use super::threads;
use crate::support::TestResult;

trials! { "members":
    rebalances_under_load_redeliver_nothing_range = rebalance_under_load(Assignor::Range),
    rebalances_under_load_redeliver_nothing_cooperative = rebalance_under_load(Assignor::CooperativeSticky),
    restart_of_a_static_member_moves_no_partition,
    duplicate_instance_id_stops_the_first_member_with_the_reason,
}

async fn rebalance_under_load(assignor: Assignor) -> TestResult {
    let (setup, database) = (Setup::new(6).await?, database().await?);
    // Enough work to outlast two rebalances, which members learn of only through heartbeats.
    let handler = TestHandler::new(|_| Step::Slow(Duration::from_millis(50)));
    let mut all = Vec::new();
    for partition in 0..6 {
        let ids: Vec<_> = (0..160).map(|number| format!("{partition}-{number}")).collect();
        // Without a key, lanes share a partition. A lane that had not started at the revocation would leave a gap, and
        // messages applied after the gap would be redelivered.
        setup.send_in_order(partition, &ids).await?;
        all.extend(ids);
    }
    // Long enough for a busy machine, because an evicted member's messages are redelivered.
    let (session, drain) = (Duration::from_secs(20), Duration::from_secs(60));
    let config = || {
        let config = setup.shared().with_assignor(assignor).with_session_timeout(session);
        // A metadata refresh during a rebalance can cost a member its partitions: see docs/reference/kafka.md.
        let config = config.and_then(|config| config.with_metadata_refresh(Duration::from_secs(600)));
        config.and_then(|config| config.with_drain(drain)).expect("valid timeouts")
    };
    let tune = |consumer: aftercommit_inbox::Consumer<_>| consumer.lanes(4).max_batch(5);
    let first = start(&setup, config(), &database, &handler, tune).await?;
    until_true("some are handled", TIMEOUT, || handler.seen().len() > 20).await;
    for _ in 0..2 {
        let second = start(&setup, config(), &database, &handler, tune).await?;
        setup.until_members(2).await;
        shut_down(second).await?;
    }
    database.expect_one_effect_each(&all, TIMEOUT).await;
    setup.until_no_lag().await;
    shut_down(first).await?;
    // Each drain finished in time, so no message changed owner while in flight.
    handler.assert_called_once_each(&all);
    let (duplicates, lost) =
        (outcomes(&setup.consumer(), "duplicate"), settlements(&setup.consumer(), "lost"));
    assert_eq!((duplicates, lost), (0, 0), "duplicates and lost settlements");
    database.drop_schema().await;
    Ok(())
}

/// With the range assignor, any rebalance revokes all partitions from all members.
fn static_id(setup: &Setup, instance: &str) -> Config {
    let config = setup.shared().with_assignor(Assignor::Range).with_group_instance_id(instance);
    config.with_drain(Duration::from_millis(200)).unwrap()
}

async fn restart_of_a_static_member_moves_no_partition() -> TestResult {
    let setup = Setup::new(2).await?;
    // Long enough for a restart on a busy machine.
    let static_id = |instance| static_id(&setup, instance).with_session_timeout(Duration::from_secs(30));
    let mut one = setup.source(static_id("one")?).await?;
    let mut two = setup.source(static_id("two")?).await?;
    setup.until_members(2).await;
    setup.send(0, ["0"]).await?;
    setup.send(1, ["1"]).await?;
    let of_one = take_one(&mut one).await;
    let of_two = take_one(&mut two).await;
    two.close().await?;
    let mut two = setup.source(static_id("two")?).await?;
    let redelivered = take_one(&mut two).await;
    assert_eq!(id(&redelivered.message), id(&of_two.message), "the partition was not restored");
    assert_eq!(ack(redelivered).await?, Settled::Confirmed);
    assert_eq!(ack(of_one).await?, Settled::Confirmed, "the other member lost its partition");
    setup.until_no_lag().await;
    one.close().await?;
    two.close().await?;
    Ok(())
}

async fn duplicate_instance_id_stops_the_first_member_with_the_reason() -> TestResult {
    let (setup, database) = (Setup::new(1).await?, database().await?);
    let handler = TestHandler::new(|_| Step::Apply);
    setup.send(0, ["before"]).await?;
    let first = start(&setup, static_id(&setup, "one"), &database, &handler, |consumer| consumer).await?;
    database.expect_one_effect_each(&["before".to_owned()], TIMEOUT).await;
    setup.until_no_lag().await;
    let health = first.health();
    until_true("the first member is ready", TIMEOUT, || health.is_ready()).await;
    let second = start(&setup, static_id(&setup, "one"), &database, &handler, |consumer| consumer).await?;
    let ended = timeout(TIMEOUT, first.ended()).await.expect("the first member stops");
    let Err(ConsumerError::Source(SourceError::Backend { what, .. })) = ended else { panic!("{ended:?}") };
    assert!(what.contains("group.instance.id"), "unexpected error: {what:?}");
    let reasons = health.not_ready();
    assert!(
        reasons.iter().any(|issue| issue.reason.contains("group.instance.id")),
        "health reports {reasons:?}"
    );
    until_true("the first member's threads exit", TIMEOUT, || threads::of(&setup.topic) == 2).await;
    setup.send(0, ["after"]).await?;
    database.expect_one_effect_each(&["before", "after"].map(str::to_owned), TIMEOUT).await;
    setup.until_no_lag().await;
    shut_down(second).await?;
    database.drop_schema().await;
    Ok(())
}
