use aftercommit::core::{BrokerError, ConfigError};
use aftercommit::sql::sqlx;
use aftercommit::{Broker as _, ConsumerError, Outcome, ServiceError};

use super::*;

#[tokio::test]
async fn service_skips_a_duplicate_and_stores_a_retry_and_a_dead_letter() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let store = SqliteInbox::open(folder.path().join("test.db"), Default::default()).await?;
    let broker = MinimalBroker::default();
    let service = service(&store, &broker)?;
    let handle = service.handle();
    let running = tokio::spawn(service.run());
    assert!(handle.started().await, "{:?}", running.await);
    place_orders(&store, &broker).await?;

    let counts = handle.counts().unwrap();
    let outcomes = [Outcome::Applied, Outcome::Duplicate, Outcome::DeadLettered];
    let handled = async {
        while outcomes.map(|outcome| counts.get(outcome)) != [2, 1, 1] {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), handled).await?;
    handle.shut_down();
    running.await??;

    let rows = "SELECT message_id || ' applied' FROM inbox_messages
                UNION ALL SELECT message_id || ' ' || state FROM inbox_failures ORDER BY 1";
    let rows: Vec<String> = sqlx::query_scalar(rows).fetch_all(store.pool()).await?;
    assert_eq!(rows, ["delayed applied", "invalid dead", "repeated applied"]);
    assert_eq!(broker.lag(&Subscription::topic("shipping", "orders")?).await?, Some(0));
    Ok(())
}

#[tokio::test]
async fn failures_at_the_broker_are_refused() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let store = SqliteInbox::open(folder.path().join("test.db"), Default::default()).await?;
    let broker = MinimalBroker::default();
    let result = service(&store, &broker)?.failures_in_database(false).run().await;
    let Err(ServiceError::Start(_, ConsumerError::Config(ConfigError::Invalid { reason, .. }))) = result
    else {
        panic!("{result:?}");
    };
    assert!(
        ["shipping", "minimal", "failures at the broker"].iter().all(|it| reason.contains(it)),
        "{reason}"
    );
    let opened = broker.dead_letters(&Subscription::topic("shipping", "orders")?).await;
    assert!(matches!(opened, Err(BrokerError::Topology { .. })));
    Ok(())
}
