//! The record of deployments, and the database's part in a rebuild.

mod triggers;

use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use aftercommit_conformance::driver::bare;
use aftercommit_core::driver::handling::Handling;
use aftercommit_core::{Failure, Fault, Message};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::deployment::{Deployment, Stage};
use aftercommit_inbox::{BatchHandler, Consumer, Handled, Handler};
use aftercommit_outbox::{Cancellation, OutboxStore as _};
use async_trait::async_trait;

use crate::database::{Database, HOUR, Store, billing};
use crate::harness::{Harness, billing_orders, eventually, message, stop};
use crate::producer_store::{ProducerStore, event, publish, publish_ids};

on_each_database!(
    with_model[record_is_added_once_and_then_only_replaced_or_forgotten],
    route_is_forgotten_with_the_last_record_of_its_source,
    rebuild_resets_tables_and_inbox_together_or_not_at_all,
    only_messages_that_are_new_in_a_rebuild_append_events,
    outbox_calls_and_statements_change_nothing_in_a_rebuild,
    outbox_calls_and_statements_inherit_the_correlation_id,
);

fn record(source: &str, settings: &str) -> Deployment {
    Deployment::stored("it's".to_owned(), "kafka".to_owned(), source.to_owned(), settings)
}

async fn record_is_added_once_and_then_only_replaced_or_forgotten<S: Store>(database: &Database<S>) {
    let store = database.store.consumer_control();
    let announced = record("{orders}", r#"{"stage":"announced"}"#);
    let started = record("{orders}", r#"{"stage":"started","names":["é\\ '"]}"#);
    let other = record("{Orders}", r#"{"stage":"started"}"#);
    for deployment in [&announced, &started, &other] {
        store.add_deployment(deployment).await.unwrap();
    }
    assert_eq!(store.deployments().await.unwrap(), [other.clone(), announced.clone()]);
    store.replace_deployment(&started).await.unwrap();
    store.forget_deployment(&other).await.unwrap();
    assert_eq!(store.deployments().await.unwrap(), std::slice::from_ref(&started));
    assert_eq!(started.stage, Stage::Started);
}

async fn route_is_forgotten_with_the_last_record_of_its_source<S: ProducerStore>(database: &Database<S>) {
    let store = database.store.consumer_control();
    let outbox = database.store.new_outbox();
    let route = billing_orders();
    let records = ["kafka", "pgqueue"]
        .map(|broker| Deployment::stored("billing".into(), broker.into(), "orders".into(), ""));
    for record in &records {
        store.add_deployment(record).await.unwrap();
    }
    outbox.record_missing(&route, None).await.unwrap();
    for (record, is_kept) in records.iter().zip([true, false]) {
        store.forget_deployment(record).await.unwrap();
        assert_eq!(outbox.route(&route).await.unwrap().is_some(), is_kept);
    }
}

/// Creates a table with one row, and returns its name.
async fn projection<S: ProducerStore>(store: &S) -> String {
    store.execute("CREATE TABLE {s}.inbox_totals (n integer)").await;
    store.execute("INSERT INTO {s}.inbox_totals VALUES (1)").await;
    store.qualified("inbox_totals").await
}

async fn count_rows<S: ProducerStore>(store: &S, table: &str) -> u64 {
    let mut delete = store.statements().await.cancel("");
    delete.sql = format!("DELETE FROM {table}");
    delete.text.clear();
    let mut tx = store.transaction().await;
    let rows = S::run(&mut tx, delete).await;
    tx.rollback().await.unwrap();
    rows
}

async fn rebuild_resets_tables_and_inbox_together_or_not_at_all<S: ProducerStore>(database: &Database<S>) {
    let store = database.store.consumer_control();
    database.insert_records("billing", (0..2500).map(|number| format!("{{events}}-{number}"))).await;
    database.insert_records("other", ["{events}-1"]).await;
    let table = projection(&database.store).await;
    let state = async || {
        let rows = count_rows(&database.store, &table).await;
        (rows, database.entries(|_| ()).await.len(), store.is_rebuilding(&billing()).await.unwrap())
    };
    let with_missing = [table.clone(), "missing".to_owned()];
    let tables = &with_missing[..1];

    let error = store.begin_rebuild(&billing(), tables, 2499, &|_| ()).await.unwrap_err();
    assert_eq!(error.fault(), Fault::Refused, "{error}");
    let error = store.begin_rebuild(&billing(), &with_missing, u64::MAX, &|_| ()).await.unwrap_err();
    assert_eq!(error.fault(), Fault::Schema, "{error}");
    for own in ["outbox_events", "shop.x_INBOX_MESSAGES", "inbox_schema_versions", "inbox_failure_keys"] {
        let error = store.begin_rebuild(&billing(), &[own.to_owned()], u64::MAX, &|_| ()).await.unwrap_err();
        assert!(error.fault() == Fault::Refused && error.to_string().contains(own), "{error}");
    }
    assert_eq!(state().await, (1, 2501, false));

    let progress = Mutex::new(Vec::new());
    let report = |records| progress.lock().unwrap().push(records);
    assert_eq!(store.begin_rebuild(&billing(), tables, 2500, &report).await.unwrap(), 2500);
    assert_eq!(*progress.lock().unwrap(), [1000, 2000, 2500]);
    assert_eq!(state().await, (0, 1, true));

    // A second rebuild before the first has ended keeps the ids that were not handled again.
    database.insert_records("billing", ["{events}-0"]).await;
    assert_eq!(store.begin_rebuild(&billing(), tables, 2500, &|_| ()).await.unwrap(), 1);
    database.insert_records("billing", (1..2500).map(|number| format!("{{events}}-{number}"))).await;
    while store.delete_rebuilt_ids(&billing()).await.unwrap() > 0 {}
    assert!(store.is_rebuilding(&billing()).await.unwrap());
    database.insert_records("billing", ["{events}-0"]).await;
    assert_eq!(store.delete_rebuilt_ids(&billing()).await.unwrap(), 1);
    assert!(!store.is_rebuilding(&billing()).await.unwrap());
}

/// Appends one event for each message, except for the body `bad-0` while that is to fail.
struct Announcer<S: ProducerStore> {
    outbox: S::Outbox,
    fails: bool,
}

#[async_trait]
impl<S: ProducerStore> Handler<S> for Announcer<S> {
    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let id = message.resolved_id().unwrap();
        if self.fails && id.as_str() == "bad-0" {
            return Err(Failure::poison("planned"));
        }
        self.outbox.append(db, &event(id.as_str())).await?;
        Ok(Handled::Applied)
    }
}

#[async_trait]
impl<S: ProducerStore> BatchHandler<S> for Announcer<S> {
    async fn handle(&self, db: &mut S::Connection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        for message in messages {
            Handler::<S>::handle(self, db, message).await?;
        }
        Ok(vec![Handled::Applied; messages.len()])
    }
}

async fn only_messages_that_are_new_in_a_rebuild_append_events<S: ProducerStore>(database: &Database<S>) {
    let consumers: [fn(S, Announcer<S>) -> Consumer<S>; 3] = [
        |store, handler| Consumer::new(store, handler),
        |store, handler| Consumer::new(store, handler).max_batch(5),
        |store, handler| Consumer::batch(store, handler),
    ];
    let store = database.store.consumer_control();
    let outbox = database.store.new_outbox();
    let tables = [projection(&database.store).await];
    let history = || (0..20).map(|number| message("old", number)).chain([message("bad", 0)]);
    for consumer in consumers {
        let it = Harness::new(database, billing_orders().failures_in_database()).await;
        let start = async |fails| {
            let store = database.other_store().await;
            let outbox = store.new_outbox();
            let consumer = bare(consumer(store, Announcer { outbox, fails }));
            consumer.start(Arc::new(it.broker.connect()), it.subscription.clone()).await.unwrap()
        };
        it.send(history()).await;
        let running = start(true).await;
        it.expect(20, &[(State::Dead, 1)]).await;
        stop(running).await;
        assert_eq!(publish_ids(&outbox, 100).await.len(), 20);

        assert_eq!(store.begin_rebuild(&billing(), &tables, u64::MAX, &|_| ()).await.unwrap(), 20);
        let new = |old: Message| [old, message("new", 0)];
        it.send(history().flat_map(new).chain([message("new", 1)])).await;
        let running = start(false).await;
        it.expect(23, &[]).await;
        eventually(async || store.is_rebuilding(&billing()).await.unwrap(), false).await;
        stop(running).await;
        let mut published = publish_ids(&outbox, 100).await;
        published.sort();
        assert_eq!(published, ["bad-0", "new-0", "new-1"]);
        database.store.execute("DELETE FROM {s}.outbox_events").await;
    }
}

/// Appends and schedules in both ways, and returns the numbers of rows that the statements have changed.
async fn write_events<S: ProducerStore>(store: &S, handling: Handling) -> [u64; 2] {
    let outbox = store.new_outbox();
    let sql = store.statements().await;
    let due = SystemTime::now() - HOUR;
    let mut tx = store.transaction().await;
    let write = async {
        outbox.append(&mut tx, &event("a")).await.unwrap();
        outbox.schedule(&mut tx, &event("b"), due).await.unwrap();
        let appended = S::run(&mut tx, sql.append(&event("c").with_sequence(1).unwrap()).unwrap()).await;
        [appended, S::run(&mut tx, sql.schedule(&event("d"), due).unwrap()).await]
    };
    let changed = handling.scope(write).await;
    tx.commit().await.unwrap();
    changed
}

async fn outbox_calls_and_statements_change_nothing_in_a_rebuild<S: ProducerStore>(database: &Database<S>) {
    let store = &database.store;
    let outbox = store.new_outbox();
    let sql = store.statements().await;
    let rebuilding = Handling::new(&[], true);
    assert_eq!(write_events(store, rebuilding.clone()).await, [0, 0]);

    let mut tx = store.transaction().await;
    outbox.schedule_after(&mut tx, &event("kept"), HOUR).await.unwrap();
    let cancel =
        async { (outbox.cancel(&mut tx, "kept").await.unwrap(), S::run(&mut tx, sql.cancel("kept")).await) };
    assert_eq!(rebuilding.scope(cancel).await, (Cancellation::NotFound, 0));
    tx.commit().await.unwrap();
    assert_eq!(publish_ids(&store.new_outbox(), 10).await, [""; 0]);
    store.advance_schedule(2 * HOUR).await;
    assert_eq!(publish_ids(&store.new_outbox(), 10).await, ["kept"]);
}

async fn outbox_calls_and_statements_inherit_the_correlation_id<S: ProducerStore>(database: &Database<S>) {
    let mut handled = Message::default();
    handled.correlation_id = Some("request".to_owned());
    assert_eq!(write_events(&database.store, Handling::new(&[&handled], false)).await, [1, 1]);
    let published = publish(&database.store.new_outbox(), 10).await;
    let ids = Vec::from_iter(published.iter().map(|event| event.message.correlation_id.as_deref()));
    assert_eq!(ids, [Some("request"); 4]);
}
