//! `TestService` on SQLite, with the runtime and the pool of `#[sqlx::test]`.

#[macro_use]
mod cases;

use std::time::Duration;

use aftercommit::outbox::Event;
use aftercommit::sql::SqliteInbox;
use aftercommit::sql::sqlx::sqlite::{SqliteConnectOptions, SqliteConnection, SqlitePoolOptions};
use aftercommit::testing::Outcome::{Applied, Rejected};
use aftercommit::testing::{TestError, TestService};
use aftercommit::{Destination, Message, Service, ServiceError, Subscription, handler_fn};

use self::cases::{Bill, Checked, Placed, Ship, Shipped, orders};

impl cases::Store for SqliteInbox {}

async fn on_sqlite(case: impl AsyncFnOnce(SqliteInbox) -> Checked) -> Checked {
    let folder = tempfile::tempdir()?;
    let file =
        SqliteConnectOptions::new().filename(folder.path().join("test.sqlite")).create_if_missing(true);
    let pool = SqlitePoolOptions::new().max_connections(1000).connect_with(file).await?;
    case(SqliteInbox::new(pool.clone())).await?;
    Ok(tokio::time::timeout(Duration::from_secs(10), pool.close()).await?)
}

cases!(on_sqlite);

#[tokio::test]
async fn idle_waits_for_the_applications_own_events() -> Checked {
    on_sqlite(async |store| {
        let service =
            Service::new(store.clone(), "unused").consumer(orders("billing").ordered(), Bill::default());
        let test = TestService::start(service.relay()).await?;
        let mut tx = store.begin().await?;
        for order in 0..3 {
            let event = Event::of(&Placed(order))?.in_sequence("customer", i64::from(order) + 1)?;
            store.outbox().append(&mut tx, &[event]).await?;
        }
        tx.commit().await?;
        test.idle().await?;
        assert_eq!(test.outcomes("billing"), [Rejected, Applied, Applied]);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn events_follow_the_subscriptions_and_need_a_relay() -> Checked {
    on_sqlite(async |store| {
        let bound = |name, key| Subscription::new(name, name).unwrap().with_binding("orders", key);
        let service = Service::new(store.clone(), "unused")
            .declare(false)
            .listen("not an address")
            .consumer(Subscription::new("topic", "orders")?, Ship(store))
            .consumer(Subscription::new("tracking", "parcels")?, Bill::default())
            .consumer(bound("pattern", "*.placed.#"), Bill::default())
            .consumer(bound("other", "*"), Bill::default());
        let test = TestService::start(service).await?;
        assert_eq!(Vec::from_iter(test.deliver(&Placed(1)).await?.into_keys()), ["pattern", "topic"]);
        assert_eq!((test.appended().await?, test.outcomes("tracking")), (vec![Shipped(1)], vec![]));
        assert_eq!(test.deliver(&Message::new("2").with_id("raw")).await?.len(), 4);
        let without_routing_key = Event::new(Destination::new("orders"), Message::new("3").with_id("3"))?;
        assert_eq!(Vec::from_iter(test.deliver(&without_routing_key).await?.into_keys()), ["topic"]);
        for name in ["other", "unknown"] {
            assert!(matches!(test.deliver_to(name, &Placed(1)).await, Err(TestError::NotSubscribed(_))));
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn failed_start_and_shutdown_are_errors() -> Checked {
    on_sqlite(async |store| {
        let service = || Service::new(store.clone(), "unused").consumer(orders("billing"), Bill::default());
        let error = TestService::start(service().migrate(false)).await.unwrap_err();
        assert!(matches!(error, TestError::Service(ServiceError::Check(_))), "{error:?}");
        let service = service();
        let (handle, test) = (service.handle(), TestService::start(service).await?);
        handle.shut_down();
        assert!(matches!(test.deliver(&Placed(1)).await, Err(TestError::Stopped)));
        Ok(())
    })
    .await
}

#[tokio::test]
async fn timeout_names_the_pending_message_and_frees_the_pool() -> Checked {
    on_sqlite(async |store| {
        let (called, mut calls) = tokio::sync::mpsc::unbounded_channel();
        let hangs = handler_fn(move |_: &mut SqliteConnection, _| {
            called.send(()).unwrap();
            Box::pin(std::future::pending())
        });
        let test =
            TestService::start(Service::new(store, "unused").consumer(orders("billing"), hangs)).await?;
        let message = Message::new("1").with_id("7").with_type("order.placed");
        tokio::select! {
            result = test.deliver(&message) => panic!("{result:?}"),
            _ = calls.recv() => {}
        }
        let error = test.timeout(Duration::from_millis(20)).idle().await.unwrap_err();
        assert_eq!(
            error.to_string(),
            r#"timed out after 20ms waiting for billing to handle order.placed "7""#
        );
        Ok(())
    })
    .await
}
