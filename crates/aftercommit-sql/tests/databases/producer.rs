//! An outbox that is opened without an inbox.

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::{Destination, Fault, Message};
use aftercommit_inbox::InboxStore;
use aftercommit_outbox::{Event, OutboxStore};
use aftercommit_sql::{PgInbox, PgOutbox, SqliteInbox, SqliteOutbox, SqliteOutboxOptions};
use sqlx::{Database, Pool};

use crate::producer_store::claim;
use crate::sandbox::postgres::Sandbox;

/// Appends three events, each in its own transaction, and rolls the second back.
async fn produce<D: Database>(outbox: &impl OutboxStore<Connection = D::Connection>, pool: &Pool<D>) {
    outbox.check().await.unwrap();
    for id in ["first", "rolled back", "last"] {
        let event = Event::new(Destination::new("orders"), Message::new("{}").with_id(id)).unwrap();
        let mut tx = pool.begin().await.unwrap();
        outbox.append(&mut *tx, &[event]).await.unwrap();
        if id == "rolled back" { tx.rollback().await } else { tx.commit().await }.unwrap();
    }
}

#[tokio::test]
async fn postgres_outbox_opens_without_an_inbox() {
    let url = test_servers::services::postgres::url().unwrap();
    let sandbox = Sandbox::new(&url).await.unwrap();
    let options = sandbox.options().table_prefix("shop_").unwrap();
    let outbox = PgOutbox::connect_with(&url, options.clone()).await.unwrap();
    assert_eq!(outbox.check().await.unwrap_err().fault(), Fault::Schema);
    outbox.migrate().await.unwrap();
    produce(&outbox, outbox.pool()).await;
    assert_eq!(claim(&outbox, 1).await, ["first"]);

    let unprefixed = PgOutbox::with_options(outbox.pool().clone(), sandbox.options());
    assert_eq!(unprefixed.check().await.unwrap_err().fault(), Fault::Schema);
    let inbox = PgInbox::connect_with(&url, options).await.unwrap();
    inbox.check().await.unwrap();
    assert_eq!(claim(&inbox.outbox(), 10).await, ["last"]);
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn sqlite_outbox_opens_without_an_inbox() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.db");
    let options = SqliteOutboxOptions::default().table_prefix("shop_").unwrap();
    let outbox = SqliteOutbox::open(&file, options.clone()).await.unwrap();
    assert_eq!(outbox.check().await.unwrap_err().fault(), Fault::Schema);
    outbox.migrate().await.unwrap();
    produce(&outbox, outbox.pool()).await;
    assert_eq!(claim(&outbox, 1).await, ["first"]);

    let unprefixed = SqliteOutbox::new(outbox.pool().clone());
    assert_eq!(unprefixed.check().await.unwrap_err().fault(), Fault::Schema);
    let inbox = SqliteInbox::open(&file, options).await.unwrap();
    inbox.check().await.unwrap();
    assert_eq!(claim(&inbox.outbox(), 10).await, ["last"]);
}
