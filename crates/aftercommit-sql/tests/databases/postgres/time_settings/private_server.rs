//! Settings in the server's files, and each way to reach and log in to a server.

use aftercommit_core::driver::chain;
use aftercommit_inbox::InboxStore as _;
use aftercommit_sql::PgInbox;
use aftercommit_sql::driver::postgres_server;
use sqlx::postgres::{PgPoolOptions, PgSslMode};
use test_servers::services::postgres::{Node, NodeOptions, Pooler, Shutdown};

use super::super::set_read_only;
use super::{GERMAN, enabled, expect_in_handlers, settings_at, store_settings};

const CONFIG: &str = "timezone = 'Europe/Berlin'\ndatestyle = 'German, DMY'";

fn german() -> Node {
    Node::start(NodeOptions { extra_config: CONFIG }).unwrap()
}

/// Puts these lines of pg_hba.conf before the one that trusts the superuser.
fn authenticate(node: &Node, lines: &str) {
    let file = node.sql("SHOW hba_file").unwrap();
    std::fs::write(file.trim(), format!("{lines}\nhost all aftercommit 127.0.0.1/32 trust\n")).unwrap();
    node.restart(Shutdown::Fast).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn configured_settings_are_read_with_each_password_method() {
    let node = german();
    node.sql("ALTER SYSTEM SET timezone = 'Asia/Kolkata'").unwrap();
    node.sql(
        "CREATE ROLE scram LOGIN PASSWORD 'p%é @'; CREATE ROLE clear LOGIN PASSWORD 'p%é @'; \
         SET password_encryption = md5; CREATE ROLE hashed LOGIN PASSWORD 'p%é @'",
    )
    .unwrap();
    let methods = [("scram", "scram-sha-256"), ("clear", "password"), ("hashed", "md5")];
    authenticate(&node, &methods.map(|(role, how)| format!("host all {role} 127.0.0.1/32 {how}")).join("\n"));
    for (role, _) in methods {
        let url = format!("postgres://{role}:p%25%C3%A9%20%40@127.0.0.1:{}/aftercommit", node.port());
        assert_eq!(settings_at(&url).await, "Asia/Kolkata; German, DMY", "{role}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_connection_error_includes_the_reason() {
    let node = german();
    node.sql("CREATE ROLE limited LOGIN CONNECTION LIMIT 1").unwrap();
    let pool = PgPoolOptions::new().max_connections(1).connect(&format!("{}?user=limited", node.url())).await;
    let store = PgInbox::with_options(pool.unwrap(), enabled());
    for error in [store.check().await.unwrap_err(), store.open().await.unwrap_err()] {
        assert!(chain(&error).contains("SQLSTATE 53300"), "{}", chain(&error));
    }
    node.sql("ALTER ROLE limited CONNECTION LIMIT -1").unwrap();
    assert_eq!(store_settings(&store).await, GERMAN);
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_are_read_over_a_unix_socket() {
    let mut node = german();
    let data = node.sql("SHOW data_directory").unwrap().trim().to_owned();
    node.configure(NodeOptions { extra_config: &format!("{CONFIG}\nunix_socket_directories = '{data}'") });
    node.sql("CREATE ROLE socket_user LOGIN").unwrap();
    authenticate(&node, "local all socket_user trust");
    assert_eq!(
        settings_at(&format!("postgres://socket_user@/aftercommit?host={data}&port={}", node.port())).await,
        GERMAN
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_are_read_with_the_pools_tls_verification() {
    let node = german();
    let (plain, certificates) = (german(), node.enable_tls().unwrap());
    node.sql("CREATE ROLE certified LOGIN; CREATE ROLE encrypted LOGIN PASSWORD 'hunter2'").unwrap();
    authenticate(
        &node,
        "hostssl all certified 127.0.0.1/32 cert\nhostssl all encrypted 127.0.0.1/32 scram-sha-256",
    );
    let url = |login: &str, host: &str, query: &str| {
        format!("postgres://{login}@{host}:{}/aftercommit?hostaddr=127.0.0.1&{query}", node.port())
    };
    let root = format!("sslrootcert={}", certificates.authority().display());
    let (certificate, key) = (certificates.client_certificate(), certificates.client_key());
    let client = format!("sslcert={}&sslkey={}", certificate.display(), key.display());
    for accepted in [
        url("certified", "localhost", &format!("sslmode=verify-full&{root}&{client}")),
        url("encrypted:hunter2", "localhost", &format!("sslmode=verify-ca&{root}")),
        url("encrypted:hunter2", "127.0.0.1", "sslmode=require"),
        url("encrypted:hunter2", "127.0.0.1", "sslmode=prefer"),
    ] {
        assert_eq!(settings_at(&accepted).await, GERMAN, "{accepted}");
    }

    // `check` reads the settings before it uses the pool, so these errors are not sqlx's.
    for refused in [
        postgres_server(&url("aftercommit", "127.0.0.1", &format!("sslmode=verify-full&{root}"))).unwrap(),
        postgres_server(&url("aftercommit", "127.0.0.1", &format!("sslmode=require&{root}"))).unwrap(),
        postgres_server(&url("aftercommit", "localhost", "sslmode=verify-ca")).unwrap(),
        postgres_server(&plain.url()).unwrap().ssl_mode(PgSslMode::Require),
    ] {
        let store = PgInbox::with_options(PgPoolOptions::new().connect_lazy_with(refused), enabled());
        let error = chain(&store.check().await.unwrap_err());
        assert!(error.contains("TimeZone and DateStyle"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_apply_behind_pgbouncer_without_leaking_to_other_clients() {
    let node = german();
    let pooler = Pooler::start(&node, 1).unwrap();
    let url = format!("{}?pgbouncer=true", pooler.url());
    // This leaves sqlx's values on the one server connection.
    let other = PgInbox::connect(&url).await.unwrap();
    other.migrate().await.unwrap();
    let store = PgInbox::connect_with(&url, enabled()).await.unwrap();
    for _ in 0..2 {
        expect_in_handlers(&store, GERMAN).await;
        expect_in_handlers(&other, super::SQLX_DEFAULTS).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_follow_the_primary_among_several_hosts() {
    let (first, second) =
        (Node::start(NodeOptions { extra_config: "timezone = 'Asia/Tokyo'" }).unwrap(), german());
    set_read_only(&first, "on");
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", first.port(), second.port());
    let url = format!("postgres://aftercommit@{hosts}/aftercommit?pool_timeout=2");
    let store = PgInbox::connect_with(&url, enabled()).await.unwrap();
    assert_eq!(store_settings(&store).await, GERMAN);
    second.stop(Shutdown::Immediate).unwrap();
    set_read_only(&first, "off");
    assert_eq!(store_settings(&store).await, "Asia/Tokyo; ISO, MDY");
}
