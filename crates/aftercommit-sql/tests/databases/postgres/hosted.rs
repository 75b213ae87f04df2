//! URLs as libpq, hosting providers and Prisma write them.

use aftercommit_core::Fault;
use aftercommit_core::driver::chain;
use aftercommit_inbox::InboxStore as _;
use aftercommit_sql::{PgInbox, PgInboxOptions};
use test_servers::services::postgres::{Node, NodeOptions, Shutdown};

use super::{expect_new, set_read_only, shared_sandbox};

#[tokio::test]
async fn provider_urls_connect_and_select_the_schema() {
    let sandbox = shared_sandbox().await;
    let (url, schema, server) =
        (test_servers::services::postgres::url().unwrap(), sandbox.schema(), sandbox.server());
    let (host, port) = (server.get_host(), server.get_port());
    let unused = test_servers::ports::reserve().unwrap();
    let urls = [
        format!(
            "{url}?channel_binding=prefer&connect_timeout=10&target_session_attrs=read-write&supa=base-pooler.x"
        ),
        format!("{url}?pgbouncer=true&connection_limit=1"),
        format!("postgresql://aftercommit@/aftercommit?host={host}&port={port}"),
        format!("postgresql://aftercommit@{host}:{},{host}:{port}/aftercommit?keepalives=1", unused.get()),
    ];
    for (number, url) in urls.iter().enumerate() {
        let store = PgInbox::connect(&format!("{url}&schema={schema}")).await.unwrap();
        store.migrate().await.unwrap();
        store.check().await.unwrap();
        assert_eq!(store.schema().await.unwrap(), schema);
        expect_new(&store, &number.to_string()).await;
    }
    // The server has no TLS.
    for requirement in ["channel_binding=require", "sslrootcert=system", "sslaccept=strict"] {
        assert!(PgInbox::connect(&format!("{url}?{requirement}")).await.is_err(), "{requirement}");
    }
    aftercommit_conformance::driver::store::StoreSandbox::tear_down(&sandbox).await.unwrap();
}

#[tokio::test]
async fn pool_size_in_the_url_overrides_the_options() {
    let url = test_servers::services::postgres::url().unwrap();
    let sized = |connections| PgInboxOptions::default().pool_size(connections);
    sized(0).unwrap_err();
    for (query, options, lanes) in [
        ("", PgInboxOptions::default(), 8),
        ("", sized(34).unwrap(), 32),
        ("", sized(1).unwrap(), 3),
        ("?connection_limit=6", sized(34).unwrap(), 4),
    ] {
        let store = PgInbox::connect_with(&format!("{url}{query}"), options).await.unwrap();
        assert_eq!(store.max_sessions(), lanes);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn store_follows_the_primary_among_its_hosts() {
    let (first, second) =
        (Node::start(NodeOptions::default()).unwrap(), Node::start(NodeOptions::default()).unwrap());
    for node in [&first, &second] {
        PgInbox::connect(&node.url()).await.unwrap().migrate().await.unwrap();
    }
    let handled = |node: &Node| node.sql("SELECT message_id FROM inbox_messages").unwrap();
    let url = format!(
        "postgres://aftercommit@127.0.0.1:{},127.0.0.1:{}/aftercommit?pool_timeout=2",
        first.port(),
        second.port()
    );

    set_read_only(&first, "on");
    let store = PgInbox::connect(&url).await.unwrap();
    expect_new(&store, "before").await;
    second.stop(Shutdown::Immediate).unwrap();
    let error = store.open().await.unwrap_err();
    assert_eq!(error.fault(), Fault::Unavailable, "no host accepts writes");
    assert!(!["enlarge", "to the URL"].iter().any(|advice| chain(&error).contains(advice)), "{error:?}");

    // The former primary returns as a standby.
    second.start_again().unwrap();
    set_read_only(&second, "on");
    set_read_only(&first, "off");
    expect_new(&store, "after").await;
    assert_eq!((handled(&first).trim(), handled(&second).trim()), ("after", "before"));
}
