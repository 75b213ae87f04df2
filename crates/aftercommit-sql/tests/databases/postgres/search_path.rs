//! Which tables a store uses when its options name no schema.

use aftercommit_conformance::driver::store::StoreSandbox;
use aftercommit_core::{Destination, Fault, Message};
use aftercommit_inbox::InboxStore;
use aftercommit_outbox::Event;
use aftercommit_sql::PgInboxOptions;
use sqlx::ConnectOptions as _;

use super::{expect_new, handle, shared_sandbox, store_at};

#[tokio::test]
async fn search_path_places_new_tables_and_existing_ones_stay_in_use() {
    let sandbox = shared_sandbox().await;
    sandbox.execute("CREATE DATABASE {s}").await.unwrap();
    let server = |path: &str| sandbox.server().database(sandbox.schema()).options([("search_path", path)]);
    let deploy = async |path| store_at(&sandbox, server(path), PgInboxOptions::default()).await;
    let schemas = r#"CREATE SCHEMA a; CREATE SCHEMA "Shop-B"; CREATE SCHEMA late"#;
    sqlx::raw_sql(schemas).execute(&mut server("public").connect().await.unwrap()).await.unwrap();

    for (path, schema) in
        [("a,public", "a"), (r#""Shop-B""#, "Shop-B"), ("missing", "missing"), ("public", "public")]
    {
        let store = deploy(path).await;
        store.check().await.unwrap();
        assert_eq!(store.schema().await.unwrap(), schema);
        expect_new(&store, "1").await;
    }

    // Tables that appear later, in `public` or on the path, take no deployment from its inbox.
    assert_eq!(deploy("a,public").await.schema().await.unwrap(), "a");

    // Tables outside the path's first schema may be another deployment's, so only an option selects them.
    for path in ["late", "late,public", "late,a"] {
        let error = sandbox.store_at(server(path), 1, PgInboxOptions::default()).migrate().await.unwrap_err();
        assert!(error.fault() == Fault::Refused && error.to_string().contains("--schema"), "{path}: {error}");
    }
    let in_schema = async |schema: &str| {
        store_at(&sandbox, server("late"), PgInboxOptions::default().schema(schema).unwrap()).await
    };
    assert!(!handle(&mut in_schema("public").await.open().await.unwrap(), "1").await);
    expect_new(&in_schema("late").await, "1").await;

    // A producer that never migrates finds its outbox on the connection that it holds.
    let producer = sandbox.store_at(server("a"), 1, PgInboxOptions::default());
    let mut transaction = producer.pool().begin().await.unwrap();
    let event = Event::new(Destination::new("orders"), Message::new("{}").with_id("1")).unwrap();
    producer.outbox().append(&mut transaction, &[event]).await.unwrap();
    let events = sqlx::raw_sql("SELECT FROM a.outbox_events").fetch_all(&mut *transaction).await.unwrap();
    assert_eq!(events.len(), 1);
    sandbox.execute("DROP DATABASE {s} WITH (FORCE)").await.unwrap();
    sandbox.tear_down().await.unwrap();
}
