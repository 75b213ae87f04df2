//! Settings under which commits are not durable, and read-only servers.

use std::time::Duration;

use aftercommit_conformance::driver::store::StoreSandbox;
use aftercommit_core::Fault;
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;
use aftercommit_sql::PgInboxOptions;
use futures_util::future::poll_immediate;
use test_servers::services::postgres::{Node, NodeOptions, Shutdown};
use test_support::until::until_true;

use super::{billing, expect_new, id, private_sandbox, shared_sandbox, store, store_at};
use crate::sandbox::postgres::claimed;

#[tokio::test(flavor = "multi_thread")]
async fn non_durable_server_settings_are_refused_by_name() {
    let (mut node, sandbox) = private_sandbox("").await;
    store(&sandbox, sandbox.options()).await.check().await.unwrap();
    for (line, named) in [
        ("fsync = off", "fsync = off"),
        ("full_page_writes = off", "full_page_writes = off"),
        ("synchronous_commit = off", "synchronous_commit = off"),
        ("synchronous_commit = local\nsynchronous_standby_names = 'elsewhere'", "synchronous_commit = local"),
    ] {
        node.configure(NodeOptions { extra_config: line });
        node.restart(Shutdown::Fast).unwrap();
        let refused = sandbox.store(3).await.unwrap().check().await.unwrap_err();
        assert_eq!(refused.fault(), Fault::Unsafe, "{line}");
        assert!(refused.to_string().contains(named), "{line}: {refused}");
        let allowed = sandbox.options().allow_unsafe_commit(true);
        let allowed = sandbox.store_at(sandbox.server(), 3, allowed);
        allowed.check().await.unwrap();
        expect_new(&allowed, line).await;
        let own = named.split(' ').next().unwrap();
        for (name, is_accepted) in [("unlogged_tables", false), (own, true)] {
            let allowed = sandbox.options().allow_unsafe_setting(name).unwrap();
            let allowed = sandbox.store_at(sandbox.server(), 3, allowed);
            assert_eq!(allowed.check().await.is_ok(), is_accepted, "{line}: {name}");
            if is_accepted {
                expect_new(&allowed, &format!("only {line}")).await;
            }
        }
    }
    // Without synchronous standbys, `local` is as durable as `on`.
    node.configure(NodeOptions { extra_config: "synchronous_commit = local" });
    node.restart(Shutdown::Fast).unwrap();
    sandbox.store(3).await.unwrap().check().await.unwrap();
}

/// `local` becomes unsafe once there are synchronous standbys.
#[tokio::test(flavor = "multi_thread")]
async fn proof_detects_a_handler_that_lowers_durability() {
    let (mut node, sandbox) = private_sandbox("").await;
    store(&sandbox, sandbox.options()).await;
    for (standbys, proved) in [("", true), ("elsewhere", false)] {
        // No COMMIT is sent here: it would wait indefinitely for the missing standby.
        let line = format!("synchronous_standby_names = '{standbys}'");
        node.configure(NodeOptions { extra_config: &line });
        node.restart(Shutdown::Fast).unwrap();
        let store = sandbox.store(3).await.unwrap();
        let mut session = claimed(&store, "1").await.unwrap();
        sqlx::raw_sql("SET LOCAL synchronous_commit = local").execute(session.connection()).await.unwrap();
        let proof = session.prove(&billing(), &[&id("1")]).await.map_err(|error| error.fault());
        assert_eq!(proof, if proved { Ok(()) } else { Err(Fault::Aborted) });
        session.rollback().await.unwrap();
    }
}

/// Waits until `sql` returns true on a new connection.
async fn until(node: &Node, sql: &str) {
    until_true(sql, Duration::from_secs(120), || node.sql(sql).unwrap().trim() == "t").await;
}

/// The server signals its existing connections before it accepts one with the new value.
async fn reload_synchronous_commit(node: &Node, value: &str) {
    node.sql(&format!("ALTER SYSTEM SET synchronous_commit = {value}")).unwrap();
    node.sql("SELECT pg_reload_conf()").unwrap();
    until(node, &format!("SELECT current_setting('synchronous_commit') = '{value}'")).await;
}

/// The setting is safe again when the store looks for the cause of the failed proof.
#[tokio::test(flavor = "multi_thread")]
async fn briefly_unsafe_server_setting_is_not_attributed_to_the_handler() {
    let (node, sandbox) = private_sandbox("").await;
    let store = store(&sandbox, sandbox.options()).await;
    let (consumer, id) = (billing(), id("1"));
    let (ids, mut faults) = ([&id], Vec::new());
    for is_quick_proof in [true, false] {
        let mut session = store.open().await.unwrap();
        assert_eq!(session.begin_and_claim(&consumer, &ids).await.unwrap(), [true]);
        let handler = sqlx::query_scalar("SELECT pg_backend_pid()");
        let pid: i32 = handler.fetch_one(session.connection()).await.unwrap();
        reload_synchronous_commit(&node, "off").await;

        let mut proof = if is_quick_proof {
            session.prove_and_commit(&consumer, &ids)
        } else {
            session.prove(&consumer, &ids)
        };
        // One poll sends the proof. The store reads the response only when it is polled again.
        let early = poll_immediate(&mut proof).await;
        let has_responded = "state LIKE 'idle%' AND query <> 'SELECT pg_backend_pid()'";
        until(&node, &format!("SELECT {has_responded} FROM pg_stat_activity WHERE pid = {pid}")).await;
        reload_synchronous_commit(&node, "on").await;
        let result = match early {
            Some(result) => result,
            None => proof.await,
        };
        faults.push(result.unwrap_err().fault());
    }
    assert_eq!(faults, [Fault::Unsafe; 2]);
}

#[tokio::test]
async fn role_with_asynchronous_commit_is_refused() {
    let sandbox = shared_sandbox().await;
    let role = format!("asynchronous_{}", std::process::id());
    sandbox.execute(&format!("CREATE ROLE {role} LOGIN SUPERUSER")).await.unwrap();
    sandbox.execute(&format!("ALTER ROLE {role} SET synchronous_commit = off")).await.unwrap();
    let store = store_at(&sandbox, sandbox.server().username(&role), sandbox.options()).await;
    let refused = store.check().await;
    store.pool().close().await;
    sandbox.execute(&format!("DROP OWNED BY {role} CASCADE; DROP ROLE {role}")).await.unwrap();
    assert_eq!(refused.unwrap_err().fault(), Fault::Unsafe);
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn read_only_transactions_are_reported_at_startup() {
    let sandbox = shared_sandbox().await;
    store(&sandbox, sandbox.options()).await;
    let read_only = sandbox.server().options([("default_transaction_read_only", "on")]);
    let store = sandbox.store_at(read_only, 3, sandbox.options());
    let refused = store.check().await.unwrap_err();
    assert_eq!(refused.fault(), Fault::Unavailable);
    assert!(refused.to_string().contains("default_transaction_read_only"), "{refused}");
    sandbox.tear_down().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_is_reported_at_startup() {
    let (node, sandbox) = private_sandbox("").await;
    store(&sandbox, sandbox.options()).await;
    let data = node.sql("SHOW data_directory").unwrap();
    node.stop(Shutdown::Fast).unwrap();
    std::fs::write(format!("{}/standby.signal", data.trim()), "").unwrap();
    node.start_again().unwrap();
    let refused = sandbox.store(3).await.unwrap().check().await.unwrap_err();
    assert_eq!(refused.fault(), Fault::Unavailable);
    assert!(refused.to_string().contains("standby"), "{refused}");
}

#[tokio::test]
async fn non_utf8_database_is_refused() {
    let sandbox = shared_sandbox().await;
    let name = format!("latin_{}", std::process::id());
    let create =
        format!("CREATE DATABASE {name} ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0");
    sandbox.execute(&create).await.unwrap();
    let store = store_at(&sandbox, sandbox.server().database(&name), PgInboxOptions::default()).await;
    let refused = store.check().await;
    store.pool().close().await;
    sandbox.execute(&format!("DROP DATABASE {name}")).await.unwrap();
    let refused = refused.unwrap_err();
    assert_eq!(refused.fault(), Fault::Schema);
    assert!(refused.to_string().contains("LATIN1"), "{refused}");
    sandbox.tear_down().await.unwrap();
}
