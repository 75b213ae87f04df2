//! Imitations of hosted services, by the settings and errors that their documentation or source shows.

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::Fault;
use aftercommit_core::driver::chain;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::Session as _;
use aftercommit_sql::{PgInbox, PgInboxOptions};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use test_servers::services::postgres::{Node, NodeOptions, Pooler};
use test_support::proxy::{Action, find, intercept};

use super::{billing, expect_new, id, shared_sandbox, store_at};
use crate::sandbox::postgres::claimed;

const NO_FILES: &str = "fsync = off\nfull_page_writes = off";

async fn check(node: &Node) -> Result<PgInbox, aftercommit_core::StoreError> {
    let store = PgInbox::connect(&node.url()).await.unwrap();
    store.check().await.map(|()| store)
}

async fn migrated_node(extra_config: &str) -> Node {
    let node = Node::start(NodeOptions { extra_config }).unwrap();
    node.sql(&PgInboxOptions::default().migration_sql()).unwrap();
    node
}

fn set(node: &Node, setting: &str) {
    node.sql(&format!("ALTER SYSTEM SET {setting}")).unwrap();
    node.restart(test_servers::services::postgres::Shutdown::Fast).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn neon_starts_only_while_commits_wait_for_its_storage() {
    let node = migrated_node(&format!("{NO_FILES}\ncluster_name = walproposer")).await;
    // It has the same configuration, and connects under its cluster name.
    let _storage = node.start_standby().unwrap();
    assert_eq!(check(&node).await.unwrap_err().fault(), Fault::Unsafe);
    set(&node, "synchronous_standby_names = '*'");
    assert_eq!(check(&node).await.unwrap_err().fault(), Fault::Unsafe);
    set(&node, "synchronous_standby_names = walproposer");
    expect_new(&check(&node).await.unwrap(), "1").await;
    for weaker in ["remote_write", "local", "off"] {
        set(&node, &format!("synchronous_commit = {weaker}"));
        assert_eq!(check(&node).await.unwrap_err().fault(), Fault::Unsafe, "{weaker}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn aurora_starts_unless_its_commits_are_asynchronous_and_the_advice_for_that_works() {
    let node = migrated_node(NO_FILES).await;
    node.sql("CREATE FUNCTION aurora_version() RETURNS text LANGUAGE sql AS $$SELECT '16.4.0'$$").unwrap();
    expect_new(&check(&node).await.unwrap(), "1").await;

    // Also Aiven's default.
    set(&node, "synchronous_commit = off");
    let refusal = chain(&check(&node).await.unwrap_err());
    let statement = "ALTER ROLE aftercommit SET synchronous_commit = on";
    assert!(refusal.contains(statement) && !refusal.contains("allow_unsafe"), "{refusal}");
    node.sql(statement).unwrap();
    expect_new(&check(&node).await.unwrap(), "2").await;
}

/// Ends a session with an error, as Supavisor does, when the client sends `lose_backend`. Returns its port.
async fn failing_pooler(upstream: u16) -> u16 {
    intercept(upstream, |request| {
        if find(request, "lose_backend").is_none() {
            return Action::Forward;
        }
        let fields = b"SFATAL\0VFATAL\0CXX000\0MDbHandler exited\0\0";
        let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
        Action::RespondAndClose([b"E", &length[..], fields].concat())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_error_is_an_outage_only_if_it_ends_the_session() {
    let sandbox = shared_sandbox().await;
    let port = failing_pooler(sandbox.server().get_port()).await;
    let store = store_at(&sandbox, sandbox.server().port(port), sandbox.options()).await;
    for (sql, expected) in [
        ("DO $$BEGIN RAISE EXCEPTION USING ERRCODE = 'XX000'; END$$", None),
        ("SELECT 'lose_backend'", Some(Fault::Unavailable)),
    ] {
        let mut session = claimed(&store, "1").await.unwrap();
        let error = sqlx::raw_sql(sql).execute(session.connection()).await.unwrap_err();
        assert_eq!(error.as_database_error().unwrap().code().unwrap(), "XX000");
        assert_eq!(store.classify(&error), expected, "{sql}");
        session.discard();
    }
    store.pool().close().await;
    sandbox.tear_down().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn pooler_that_rejects_the_schemas_search_path_is_named_with_a_fix_that_works() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let pooler = Pooler::start(&node, 4).unwrap();
    let url = format!("{}?schema=shop", pooler.url());
    let error = PgInbox::connect(&url).await.unwrap_err();
    assert!(error.fault() == Fault::Refused && error.to_string().contains("add pgbouncer=true"), "{error:?}");
    let store = PgInbox::connect(&format!("{url}&pgbouncer=true")).await.unwrap();
    store.migrate().await.unwrap();
    expect_new(&store, "1").await;
    assert_eq!(node.sql("SELECT message_id FROM shop.inbox_messages").unwrap().trim(), "1");
}

/// Only a session with its own server process prepares statements with SQL.
#[tokio::test(flavor = "multi_thread")]
async fn proxy_that_drops_a_startup_parameter_is_not_taken_for_a_pooler() {
    let node = migrated_node("").await;
    let server: PgConnectOptions = node.url().parse().unwrap();
    let store = PgInbox::new(PgPoolOptions::new().connect_lazy_with(server.extra_float_digits(None)));
    let mut session = store.open().await.unwrap();
    assert_eq!(session.begin_and_claim(&billing(), &[&id("1")]).await.unwrap(), [true]);
    let prepared = sqlx::query_scalar("SELECT count(*) > 0 FROM pg_prepared_statements WHERE from_sql");
    let has_prepared: bool = prepared.fetch_one(session.connection()).await.unwrap();
    assert!(has_prepared);
}
