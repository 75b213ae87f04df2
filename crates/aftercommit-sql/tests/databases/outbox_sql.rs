//! The statements for other drivers store what the store's own methods do.

use std::time::SystemTime;

use aftercommit_core::{Destination, Message};
use aftercommit_outbox::{Event, OutboxStore as _};
use time::OffsetDateTime;

use crate::database::{Database, HOUR};
use crate::producer_store::{ProducerStore, event, publish, publish_ids};

on_each_database!(
    statements_and_store_methods_preserve_all_event_fields,
    statements_commit_or_roll_back_with_their_transaction
);

fn full(id: &str) -> Event {
    let mut message = Message::new(&b"\0\xff'\\ $1 {events}"[..])
        .with_id(id.to_owned())
        .with_type("order.créé")
        .with_key(&b"\0key"[..]);
    message.aggregate_id = Some("order's".to_owned());
    (message.schema_version, message.trace_id) = (Some("2".to_owned()), Some("trace".to_owned()));
    message.correlation_id = Some("correlation".to_owned());
    message.occurred_at = Some(OffsetDateTime::from_unix_timestamp_nanos(1_700_000_000_123_456_000).unwrap());
    message.headers.append("tenant", "a\0b");
    message.headers.append("attempt", 7_i64);
    message.native.append("priority", 3_i64);
    Event::new(Destination::new("orders").with_routing_key("order.created"), message).unwrap()
}

fn empty(id: &str) -> Event {
    Event::new(Destination::new(""), Message::new("").with_id(id.to_owned())).unwrap()
}

async fn statements_and_store_methods_preserve_all_event_fields<S: ProducerStore>(database: &Database<S>) {
    let (store, now) = (&database.store, SystemTime::now() - HOUR);
    let sql = store.statements().await;
    for (kind, create) in [("full", full as fn(&str) -> Event), ("empty", empty)] {
        let [a, b, c, d] = [1, 2, 3, 4].map(|number| create(&format!("{kind}-{number}")));
        let (outbox, mut tx) = (store.new_outbox(), store.transaction().await);
        outbox.append(&mut tx, std::slice::from_ref(&a)).await.unwrap();
        assert_eq!(S::run(&mut tx, sql.append(&b).unwrap()).await, 1);
        outbox.schedule(&mut tx, &[c], now).await.unwrap();
        assert_eq!(S::run(&mut tx, sql.schedule(&d, now).unwrap()).await, 1);
        tx.commit().await.unwrap();

        let published = publish(&outbox, 10).await;
        assert_eq!(published.len(), 4, "{published:?}");
        for mut event in published {
            event.message.id.clone_from(&a.message().id);
            event.message.occurred_at = a.message().occurred_at.and(event.message.occurred_at);
            assert_eq!(&event.destination, a.destination(), "{}", event.id);
            assert_eq!(format!("{:?}", event.message), format!("{:?}", a.message()), "{}", event.id);
            assert_eq!(
                (&event.message.body, &event.message.key),
                (&a.message().body, &a.message().key),
                "{}",
                event.id
            );
        }
    }
}

async fn statements_commit_or_roll_back_with_their_transaction<S: ProducerStore>(database: &Database<S>) {
    let (store, tomorrow) = (&database.store, SystemTime::now() + HOUR * 24);
    let sql = store.statements().await;
    let mut tx = store.transaction().await;
    S::run(&mut tx, sql.append(&event("rolled back")).unwrap()).await;
    tx.rollback().await.unwrap();

    let mut tx = store.transaction().await;
    S::run(&mut tx, sql.append(&event("sequenced").with_sequence(i64::MAX).unwrap()).unwrap()).await;
    for id in ["cancelled", "kept"] {
        S::run(&mut tx, sql.schedule(&event(id), tomorrow).unwrap()).await;
    }
    assert_eq!(
        [S::run(&mut tx, sql.cancel("cancelled")).await, S::run(&mut tx, sql.cancel("cancelled")).await],
        [1, 0]
    );
    tx.commit().await.unwrap();
    let published = publish(&store.new_outbox(), 10).await;
    assert_eq!(
        Vec::from_iter(published.iter().map(|it| (it.id.as_str(), it.sequence))),
        [("sequenced", Some(i64::MAX))]
    );
    store.advance_schedule(HOUR * 25).await;
    assert_eq!(publish_ids(&store.new_outbox(), 10).await, ["kept"]);
}
