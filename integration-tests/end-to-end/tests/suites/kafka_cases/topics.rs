//! Topic changes and broker outages under a running consumer.

use std::time::{Duration, Instant};

use aftercommit_core::{BrokerError, Settled};
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, database, id, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until, until_eq, until_true};
use aftercommit_kafka::{Config, connect};
use test_support::broker::{ack_confirmed, take};
use test_support::kafka::server::ProxiedRoute;

use super::fixture::{SHORT_SESSION, Setup, ack, ids, proxied_config, start, take_all};
use super::python_client;
use crate::support::TestResult;

trials! { "topics":
    shorter_topic_recreated_between_runs_is_read_from_its_start = recreated_between_runs(4),
    longer_topic_recreated_between_runs_is_read_from_its_start = recreated_between_runs(30),
    topic_recreated_under_a_consumer_is_read_from_its_start,
    shorter_topic_recreated_unnoticed_is_read_from_its_start = recreated_unnoticed(4),
    longer_topic_recreated_unnoticed_is_read_from_its_start = recreated_unnoticed(30),
    messages_deleted_below_the_committed_offset_are_not_missed = deleted(3, 5..20),
    messages_deleted_above_the_committed_offset_are_skipped = deleted(12, 12..20),
    added_partition_is_read_from_its_start,
    unavailable_broker_at_startup_is_reported_as_unreachable,
    unresponsive_broker_at_startup_is_reported_as_unreachable,
    consumer_recovers_from_a_broker_unresponsive_past_its_session,
    consumer_recovers_from_a_broker_unavailable_past_its_session,
}

pub(super) async fn recreate(setup: &Setup) -> TestResult {
    setup.operate(|operator, topic| operator.delete_topic(topic)).await?;
    create(setup).await
}

async fn create(setup: &Setup) -> TestResult {
    // The old topic's deletion may still be in progress.
    until("the topic is recreated", TIMEOUT, || async {
        let created = setup.operate(|operator, topic| operator.create_topic(topic, 1, &[])).await;
        created.map_err(|error| error.to_string())
    })
    .await;
    Ok(())
}

async fn send_with_python(setup: &Setup, partition: i32, ids: &[String]) -> TestResult {
    let records: Vec<_> =
        ids.iter().map(|id| python_client::named(id, partition, None, Some("new"))).collect();
    python_client::produce(setup, &records).await
}

/// Deleting a topic also deletes its committed offsets.
async fn recreated_between_runs(messages: usize) -> TestResult {
    let setup = Setup::new(1).await?;
    setup.send(0, ids(0..10)).await?;
    let mut source = setup.source(setup.config()).await?;
    ack_confirmed(take(&mut source, 10).await).await;
    source.close().await?;
    assert_eq!(setup.committed().await?[&0], 10);
    recreate(&setup).await?;
    until_eq("the broker deletes the offset", TIMEOUT, || setup.first_committed(), Ok(None)).await;
    setup.send(0, ids(100..100 + messages)).await?;
    let mut source = setup.source(setup.config()).await?;
    let found = take(&mut source, messages).await;
    // After a missing-topic error the publisher retries messages individually, which may reorder them.
    let mut names: Vec<_> = found.iter().map(|found| id(&found.message)).collect();
    names.sort();
    assert_eq!(names, ids(100..100 + messages));
    ack_confirmed(found).await;
    setup.until_no_lag().await;
    source.close().await?;
    Ok(())
}

async fn topic_recreated_under_a_consumer_is_read_from_its_start() -> TestResult {
    let (setup, database) = (Setup::new(1).await?, database().await?);
    let handler = TestHandler::new(|_| Step::Apply);
    setup.send(0, ids(0..10)).await?;
    let member = start(&setup, setup.config(), &database, &handler, |consumer| consumer).await?;
    database.expect_one_effect_each(&ids(0..10), TIMEOUT).await;
    setup.operate(|operator, topic| operator.delete_topic(topic)).await?;
    let health = member.health();
    until_true("health reports the missing topic", TIMEOUT, || {
        health.not_ready().iter().any(|issue| issue.part == "source")
    })
    .await;
    create(&setup).await?;
    // More messages than the old topic had, whose offsets must not be reused.
    setup.send(0, ids(100..130)).await?;
    let all: Vec<_> = ids(0..10).into_iter().chain(ids(100..130)).collect();
    database.expect_one_effect_each(&all, TIMEOUT).await;
    setup.until_no_lag().await;
    until_true("health recovers", TIMEOUT, || health.is_ready()).await;
    shut_down(member).await?;
    handler.assert_called_once_each(&all);
    database.drop_schema().await;
    Ok(())
}

/// The topic is recreated before the next metadata refresh. The consumer's position is beyond the end of a shorter topic.
/// It is valid in a longer one, so only the topic id tells them apart.
async fn recreated_unnoticed(messages: usize) -> TestResult {
    let wanted: Vec<_> = ids(0..10).into_iter().chain(ids(100..100 + messages)).collect();
    let (setup, database) = (Setup::new(1).await?, database().await?);
    let handler = TestHandler::new(|_| Step::Apply);
    setup.send(0, ids(0..10)).await?;
    let config = setup.config().with_metadata_refresh(Duration::from_secs(600))?;
    let member = start(&setup, config, &database, &handler, |consumer| consumer).await?;
    database.expect_one_effect_each(&ids(0..10), TIMEOUT).await;
    setup.until_no_lag().await;
    recreate(&setup).await?;
    // One request, so that the consumer first sees the new topic at its full length.
    send_with_python(&setup, 0, &ids(100..100 + messages)).await?;
    database.expect_one_effect_each(&wanted, TIMEOUT).await;
    setup.until_no_lag().await;
    shut_down(member).await?;
    database.drop_schema().await;
    Ok(())
}

/// Records deleted by retention or an operator are skipped, and delivery resumes at the earliest remaining one.
async fn deleted(before: i64, left: std::ops::Range<usize>) -> TestResult {
    let setup = Setup::new(1).await?;
    setup.send(0, ids(0..20)).await?;
    let mut source = setup.source(setup.config()).await?;
    for delivery in take(&mut source, 20).await.into_iter().take(5) {
        assert_eq!(ack(delivery).await?, Settled::Confirmed);
    }
    source.close().await?;
    setup.operate(move |operator, topic| operator.delete_records(topic, 0, before)).await?;
    let mut source = setup.source(setup.config()).await?;
    let found = take(&mut source, left.len()).await;
    assert_eq!(found.iter().map(|found| id(&found.message)).collect::<Vec<_>>(), ids(left));
    ack_confirmed(found).await;
    setup.until_no_lag().await;
    source.close().await?;
    Ok(())
}

async fn added_partition_is_read_from_its_start() -> TestResult {
    let (setup, database) = (Setup::new(1).await?, database().await?);
    let handler = TestHandler::new(|_| Step::Apply);
    setup.send(0, ids(0..5)).await?;
    let member = start(&setup, setup.config(), &database, &handler, |consumer| consumer).await?;
    database.expect_one_effect_each(&ids(0..5), TIMEOUT).await;
    setup.operate(|operator, topic| operator.add_partitions(topic, 2)).await?;
    // Uses another client, because this publisher may not know the new partition yet.
    send_with_python(&setup, 1, &ids(5..10)).await?;
    database.expect_one_effect_each(&ids(0..10), TIMEOUT).await;
    setup.until_no_lag().await;
    shut_down(member).await?;
    handler.assert_called_once_each(&ids(0..10));
    database.drop_schema().await;
    Ok(())
}

/// Two request timeouts, with a margin for a busy machine.
const BOUND: Duration = Duration::from_secs(60);

async fn assert_unreachable_after(setup: &Setup, config: Config, outage: impl FnOnce()) {
    // Retries, because a busy machine may exceed the short request timeout.
    let known = until("a connection", TIMEOUT, || async {
        connect(config.clone()).await.map_err(|error| error.to_string())
    })
    .await;
    outage();
    let begun = Instant::now();
    let connected = connect(config).await;
    assert!(matches!(connected, Err(BrokerError::Unreachable { .. })), "expected Unreachable");
    let source = known.source(&setup.subscription()).await;
    assert!(matches!(source, Err(BrokerError::Unreachable { .. })), "expected Unreachable");
    assert!(begun.elapsed() < BOUND, "took {:?}", begun.elapsed());
}

async fn unavailable_broker_at_startup_is_reported_as_unreachable() -> TestResult {
    let setup = Setup::new(1).await?;
    let route = setup.server.route()?;
    assert_unreachable_after(&setup, proxied_config(&route), || route.disconnect()).await;
    Ok(())
}

async fn unresponsive_broker_at_startup_is_reported_as_unreachable() -> TestResult {
    let setup = Setup::new(1).await?;
    let route = setup.server.route()?;
    let config = proxied_config(&route).with_request_timeout(Duration::from_secs(2))?;
    assert_unreachable_after(&setup, config, || route.proxy().blackhole()).await;
    route.proxy().end_blackhole();
    Ok(())
}

async fn consumer_recovers_from_a_broker_unresponsive_past_its_session() -> TestResult {
    outage(
        |route| route.proxy().blackhole(),
        |route| {
            route.proxy().end_blackhole();
            Ok(())
        },
    )
    .await
}

async fn consumer_recovers_from_a_broker_unavailable_past_its_session() -> TestResult {
    outage(|route| route.disconnect(), |route| Ok(route.proxy().accept()?)).await
}

/// An outage that outlasts the session timeout and the commit retries. Handlers finish and more is published meanwhile.
async fn outage(begin: fn(&ProxiedRoute), recover: fn(&ProxiedRoute) -> TestResult) -> TestResult {
    let (setup, database) = (Setup::new(2).await?, database().await?);
    let route = setup.server.route()?;
    let handler =
        TestHandler::new(|id| if id == "m007" { Step::Slow(Duration::from_secs(2)) } else { Step::Apply });
    for partition in 0..2 {
        setup.send(partition, ids(partition as usize * 5..partition as usize * 5 + 5)).await?;
    }
    let config = proxied_config(&route)
        .with_session_timeout(SHORT_SESSION)?
        .with_request_timeout(Duration::from_secs(3))?;
    let tune = |consumer: aftercommit_inbox::Consumer<_>| consumer.max_batch(1);
    let member = start(&setup, config, &database, &handler, tune).await?;
    handler.until_called_for("m007").await;
    begin(&route);
    setup.send(0, ids(10..15)).await?;
    tokio::time::sleep(SHORT_SESSION * 7).await;
    until_true("health reports the outage", TIMEOUT, || !member.health().not_ready().is_empty()).await;
    recover(&route)?;
    database.expect_one_effect_each(&ids(0..15), TIMEOUT).await;
    setup.until_no_lag().await;
    let health = member.health();
    until_true("health recovers", TIMEOUT, || health.is_ready()).await;
    shut_down(member).await?;
    handler.assert_called_once_each(&ids(0..15));
    database.drop_schema().await;
    let mut source = setup.source(setup.config()).await?;
    assert!(take_all(&mut source).await?.is_empty(), "unexpected redelivery");
    source.close().await?;
    Ok(())
}
