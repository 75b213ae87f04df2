//! Imitations of hosted services, by the settings and errors that their documentation or source shows.

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::Fault;
use aftercommit_core::driver::chain;
use aftercommit_inbox::InboxStore as _;
use aftercommit_sql::MySqlInboxOptions;
use sqlx::mysql::MySqlSslMode;
use test_support::proxy::{Action, find, intercept};

use super::migrated;
use super::private_server::{FLAVORS, start};
use crate::sandbox::mysql::{Sandbox, store_with};

#[tokio::test(flavor = "multi_thread")]
async fn aurora_reader_is_unavailable_until_it_is_promoted() {
    for flavor in FLAVORS {
        let (mut node, sandbox) = start(flavor, "").await;
        migrated(&sandbox).await.pool().close().await;
        node.configure("innodb_read_only = ON");
        node.restart().unwrap();
        let store = sandbox.store(4).await.unwrap();
        for error in
            [store.migrate().await.err(), Some(store.check().await.unwrap_err())].into_iter().flatten()
        {
            let advice = chain(&error);
            assert!(error.fault() == Fault::Unavailable && advice.contains("writer endpoint"), "{advice}");
        }
        node.configure("");
        node.restart().unwrap();
        store.check().await.unwrap();
    }
}

/// Makes `AND NO CHAIN` a syntax error. Returns its port.
async fn proxy_without_completion_clauses(upstream: u16) -> u16 {
    intercept(upstream, |request| {
        if let Some(at) = find(request, "NO CHAIN") {
            request[at] = b'X';
        }
        Action::Forward
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn vitess_is_refused_instead_of_retried() {
    let sandbox = Sandbox::new(&test_servers::services::mysql::url().unwrap()).await.unwrap();
    let port = proxy_without_completion_clauses(sandbox.server().get_port()).await;
    let server = sandbox.server().port(port).ssl_mode(MySqlSslMode::Disabled);
    let store = store_with(server, "DO 0", MySqlInboxOptions::default());
    for error in [store.migrate().await.unwrap_err(), store.check().await.unwrap_err()] {
        assert!(!error.is_retryable() && chain(&error).contains("Vitess"), "{error:?}");
    }
    sandbox.tear_down().await.unwrap();
}
