//! Topics and brokers that change while 2,000 messages go through two members.

use std::collections::BTreeMap;
use std::sync::Arc;

use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, database, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until, until_true};
use aftercommit_pulsar::{Config, SubscriptionType};
use test_support::pulsar::server::NODES;

use super::fixture::{Setup, id_of, start, start_killable};
use crate::support::TestResult;

trials! { "changes":
    unloading_the_topic_keeps_one_effect_each_in_order,
    killing_the_broker_keeps_one_effect_each_in_order,
    adding_partitions_keeps_one_effect_each,
    killing_an_active_member_keeps_one_effect_each_in_order,
}

const KEYS: usize = 20;
const EACH: usize = 100;

/// Publishes and consumes concurrently, and runs `disrupt` halfway.
async fn stream<F: Future<Output = TestResult>>(
    setup: &Setup,
    kind: SubscriptionType,
    database: &Database,
    disrupt: impl FnOnce() -> F,
) -> TestResult {
    let handler = TestHandler::new(|_| Step::Apply);
    let config = || setup.config().with_subscription_type(kind);
    let one = start(setup, config(), database, &handler, |consumer| consumer).await?;
    let two = start(setup, config(), database, &handler, |consumer| consumer).await?;
    let meanwhile = async {
        until("half of the messages are handled", TIMEOUT * 3, || async {
            let count = handler.count();
            if count >= KEYS * EACH / 2 { Ok(()) } else { Err(format!("{count} handled")) }
        })
        .await;
        disrupt().await
    };
    tokio::try_join!(setup.send_by_key(KEYS, EACH), meanwhile)?;
    let all: Vec<_> = (0..KEYS).flat_map(|key| (0..EACH).map(move |number| id_of(key, number))).collect();
    database.expect_one_effect_each(&all, TIMEOUT * 3).await;
    setup.until_no_backlog().await;
    shut_down(one).await?;
    shut_down(two).await
}

/// Asserts that each key's messages were applied in order.
async fn in_order(database: &Database) {
    let mut conn = database.connect().await;
    let ids: Vec<String> =
        sqlx::query_scalar("SELECT message_id FROM effects ORDER BY at").fetch_all(&mut conn).await.unwrap();
    let mut last: BTreeMap<&str, &str> = BTreeMap::new();
    for id in &ids {
        let (key, number) = id.split_once('-').unwrap();
        let before = last.insert(key, number);
        assert!(before.is_none_or(|before| before < number), "{id} was applied after {before:?}");
    }
}

async fn unloading_the_topic_keeps_one_effect_each_in_order() -> TestResult {
    let setup = Setup::new(Some(3)).await?.blocking_keys();
    let unload = || async { setup.operate(|operator, topic| operator.unload(topic)).await };
    let database = database().await?;
    stream(&setup, SubscriptionType::KeyShared, &database, unload).await?;
    in_order(&database).await;
    database.drop_schema().await;
    Ok(())
}

async fn killing_the_broker_keeps_one_effect_each_in_order() -> TestResult {
    let server = NODES.private().await?;
    let setup = Setup::on(Arc::clone(&server), Some(3)).await?.blocking_keys();
    let kill = || async { server.control(|node| node.kill().and_then(|()| node.start_again())).await };
    let database = database().await?;
    stream(&setup, SubscriptionType::KeyShared, &database, kill).await?;
    in_order(&database).await;
    database.drop_schema().await;
    Ok(())
}

/// Keys may move to another partition, so order is not checked.
async fn adding_partitions_keeps_one_effect_each() -> TestResult {
    let setup = Setup::new(Some(1)).await?;
    let add = || async {
        setup.operate(|operator, topic| operator.add_partitions(topic, 4)).await?;
        // Gives each partition a message, however far publishing has progressed.
        setup.repeat_first(4).await
    };
    let database = database().await?;
    stream(&setup, SubscriptionType::KeyShared, &database, add).await?;
    for partition in 0..4 {
        let name = format!("{}-partition-{partition}", setup.topic);
        let server = Arc::clone(&setup.server);
        let backlog = server.operate(move |operator| operator.stats(&name)).await?;
        assert!(backlog["msgInCounter"].as_u64().unwrap() > 0, "nothing went through partition {partition}");
    }
    database.drop_schema().await;
    Ok(())
}

/// Each partition has one active consumer, and its successor resumes where it stopped.
async fn killing_an_active_member_keeps_one_effect_each_in_order() -> TestResult {
    let kind = SubscriptionType::Failover;
    let setup = Arc::new(Setup::new(Some(3)).await?.blocking_keys());
    let (database, handler) = (database().await?, TestHandler::new(|_| Step::Apply));
    let change = |config: Config| config.with_subscription_type(kind);
    let killable = start_killable(&setup, change, &database, &handler, |consumer| consumer).await?;
    let die = || async {
        until_true("the member receives a message", TIMEOUT, || handler.count() > 0).await;
        killable.kill();
        Ok(())
    };
    stream(&setup, kind, &database, die).await?;
    in_order(&database).await;
    database.drop_schema().await;
    Ok(())
}
