//! Typed events, from the producer's `Event` to the router's function.

use std::sync::Arc;

use aftercommit_core::{EventType, Failure, FailureClass, Message};
use aftercommit_inbox::{Handled, Handler, Router, raw_fn, sequenced};
use aftercommit_outbox::{Event, EventError};
use aftercommit_sql::SqliteInbox;
use anyhow::Context as _;
use sqlx::{Connection as _, SqliteConnection};

use crate::database::{Database, billing};

#[derive(serde::Serialize, serde::Deserialize)]
struct Placed<const VERSION: u32>(u32);

impl<const VERSION: u32> EventType for Placed<VERSION> {
    const TOPIC: &str = "orders";
    const TYPE: &str = "placed";
    const VERSION: u32 = VERSION;
}

struct Noted;

impl EventType for Noted {
    const TOPIC: &str = "orders";
    const TYPE: &str = "noted";
}

#[derive(Debug, thiserror::Error)]
#[error("{0} items are missing")]
struct Missing(u32);

async fn ship(_: &mut SqliteConnection, order: &Placed<1>, stock: &u32) -> anyhow::Result<()> {
    if order.0 > *stock { Err(Missing(order.0 - stock)).context("shipping") } else { Ok(()) }
}

async fn reject(_: &mut SqliteConnection, _: &Placed<2>, _: &Message) -> Result<Handled, Missing> {
    Ok(Handled::Rejected)
}

fn router() -> Router<SqliteInbox> {
    Router::new().event(ship).event(reject).ignore::<Placed<3>>().ignore::<Noted>().with_state(Arc::new(5))
}

async fn call(handler: &impl Handler<SqliteInbox>, message: &Message) -> Result<Handled, Failure> {
    handler.decode(message)?;
    handler.handle(&mut SqliteConnection::connect("sqlite::memory:").await?, message).await
}

#[tokio::test]
async fn only_unrouted_types_are_ignored_or_reach_the_fallback() {
    let database = Database::sqlite().await;
    let other = raw_fn(async |_: &mut SqliteConnection, _: &Message| anyhow::Ok(Handled::Duplicate));
    let routers = [router(), router().ignore_others(), router().fallback(other)]
        .map(|router| sequenced(database.store.clone(), &billing(), router));
    // With whether the circuit breaker ignores the message.
    let (ignored, fallback) = (Ok((Handled::Applied, true)), Ok((Handled::Duplicate, true)));
    let poison = Err(FailureClass::Poison);
    for (event_type, version, expected) in [
        (Some("placed"), None, [Ok((Handled::Applied, false)); 3]),
        (Some("placed"), Some("1"), [Ok((Handled::Applied, false)); 3]),
        (Some("placed"), Some("2"), [Ok((Handled::Rejected, false)); 3]),
        (Some("placed"), Some("3"), [ignored; 3]),
        (Some("placed"), Some("4"), [poison; 3]),
        (Some("noted"), Some("9"), [ignored; 3]),
        (Some("paid"), Some("1"), [poison, ignored, fallback]),
        (None, None, [poison, poison, fallback]),
    ] {
        let mut message = Message::new("1");
        (message.event_type, message.schema_version) = (event_type.map(Into::into), version.map(Into::into));
        for (router, expected) in routers.iter().zip(expected) {
            let handled = call(router, &message).await.map_err(|failure| failure.class());
            let found = handled.map(|handled| (handled, router.circuit_breaker_ignores(&message)));
            assert_eq!(found, expected, "{event_type:?} {version:?}");
        }
    }
    database.remove().await;
}

#[tokio::test]
async fn own_errors_get_the_first_class_that_is_stated() -> anyhow::Result<()> {
    let router = router()
        .classify(|error: &Missing| (error.0 > 2).then_some(FailureClass::Poison))
        .classify(|error: &Missing| (error.0 > 1).then_some(FailureClass::Invariant));
    assert_eq!(call(&router, Event::of(&Placed::<1>(5))?.message()).await?, Handled::Applied);
    for (items, class) in [(6, None), (7, Some(FailureClass::Invariant)), (8, Some(FailureClass::Poison))] {
        let failure = call(&router, Event::of(&Placed::<1>(items))?.message()).await.unwrap_err();
        assert_eq!(failure.is_stated().then_some(failure.class()), class);
    }
    Ok(())
}

#[test]
fn typed_event_has_its_envelope_and_validates_changes() -> anyhow::Result<()> {
    let new = || Event::of(&Placed::<2>(7));
    assert_ne!(new()?.id(), new()?.id());
    let event = new()?.in_sequence(41, 3)?.with_id(9)?;
    assert_eq!(event.destination().to_string(), "orders/placed");
    assert_eq!((event.id().as_str(), event.sequence()), ("9", Some(3)));
    let Message { event_type, schema_version, aggregate_id, .. } = event.message().clone();
    assert_eq!([event_type, schema_version, aggregate_id].map(Option::unwrap), ["placed", "2", "41"]);
    assert!(matches!(new()?.with_id(""), Err(EventError::Id(_))));
    assert_eq!(event.with_message(|it| it.aggregate_id = None).unwrap_err(), EventError::NoAggregate);
    Ok(())
}
