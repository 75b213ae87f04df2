//! Server restarts, crashes and unresponsive clients.

use std::time::Duration;

use aftercommit_conformance::driver::store::{Act, StoreSandbox};
use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::Fault;
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;
use test_servers::services::postgres::Shutdown;
use test_support::until::until_eq;

use super::{billing, expect_new, handle, id, private_sandbox, shared_sandbox, store, store_at, within};
use crate::sandbox::postgres::claimed;

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn server_restart_ends_sessions_and_keeps_commits() {
    let (node, sandbox) = private_sandbox("").await;
    let store = store(&sandbox, sandbox.options()).await;
    expect_new(&store, "before").await;
    for mode in [Shutdown::Fast, Shutdown::Immediate] {
        let text = format!("{mode:?}");
        let mut open = claimed(&store, &text).await.unwrap();
        let mut idle = store.open().await.unwrap();
        node.restart(mode).unwrap();
        let handler_error = sandbox.act(open.connection(), Act::Effect("lost")).await.unwrap_err();
        assert_eq!(store.classify(handler_error.as_ref()), Some(Fault::Unavailable), "{handler_error}");
        let proof_error = open.prove(&billing(), &[&id(&text)]).await.unwrap_err();
        assert_eq!(proof_error.fault(), Fault::Unavailable);
        assert_eq!(idle.begin().await.unwrap_err().fault(), Fault::Unavailable);
        drop((open, idle));
        within(TIMEOUT, "a session after the restart", expect_new(&store, &text)).await;
    }
    let mut session = store.open().await.unwrap();
    assert!(!handle(&mut session, "before").await, "a commit was lost");
    assert_eq!(sandbox.effects().await.unwrap(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_survive_a_server_crash() {
    let (node, sandbox) = private_sandbox("").await;
    let store = store(&sandbox, sandbox.options()).await;
    for round in 0..3 {
        let mut session = store.open().await.unwrap();
        for number in 0..20 {
            assert!(handle(&mut session, &format!("{round}-{number}")).await);
        }
        node.kill().unwrap();
        // A pool of one connection times out quickly.
        let unavailable = sandbox.store(1).await.unwrap().open().await.unwrap_err();
        assert_eq!(unavailable.fault(), Fault::Unavailable);
        node.start_again().unwrap();
        assert_eq!(sandbox.claims().await.unwrap().len(), 20 * (round + 1));
    }
}

#[tokio::test]
async fn frozen_consumer_loses_its_claim_to_its_successor() {
    let sandbox = shared_sandbox().await;
    let options = sandbox.options().idle_in_transaction_timeout(Duration::from_secs(3)).unwrap();
    let store = store(&sandbox, options).await;
    let mut frozen = claimed(&store, "1").await.unwrap();
    // It may be slow, but must not count as frozen, nor its wait for the claim as a conflict.
    let long_lock_timeout = sandbox.options().lock_timeout(TIMEOUT).unwrap();
    let long_lock_timeout = sandbox.store_at(sandbox.server(), 2, long_lock_timeout);
    let mut successor = long_lock_timeout.open().await.unwrap();
    let took_over = within(TIMEOUT, "the claim of the frozen consumer", handle(&mut successor, "1")).await;
    assert!(took_over, "the frozen consumer's claim was treated as committed");
    // It resumes. The delay was its handler's, so it counts as a failed attempt.
    let handler_error = sandbox.act(frozen.connection(), Act::Effect("late")).await.unwrap_err();
    assert_eq!(store.classify(handler_error.as_ref()), None, "{handler_error}");
    frozen.prove(&billing(), &[&id("1")]).await.unwrap_err();
    assert_eq!(sandbox.effects().await.unwrap(), [""; 0]);
    drop((frozen, successor));
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn proof_after_the_idle_timeout_fails_as_aborted() {
    let sandbox = shared_sandbox().await;
    let options = sandbox.options().idle_in_transaction_timeout(Duration::from_secs(3)).unwrap();
    let store = store(&sandbox, options).await;
    let mut slow = claimed(&store, "1").await.unwrap();
    let open = async || sandbox.open_transactions().await.unwrap();
    until_eq("the server ends the idle transaction", TIMEOUT, open, 0).await;
    assert_eq!(slow.prove(&billing(), &[&id("1")]).await.unwrap_err().fault(), Fault::Aborted);
    assert!(slow.rollback().await.is_err());
    drop(slow);
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn discarded_session_releases_its_claims_during_a_running_statement() {
    let sandbox = shared_sandbox().await;
    // All of them are longer than the wait for the claim.
    let long = TIMEOUT * 5;
    let options = sandbox.options().lock_timeout(long).and_then(|options| options.statement_timeout(long));
    let store = store(&sandbox, options.unwrap()).await;
    let mut session = claimed(&store, "1").await.unwrap();
    let slow = sqlx::query("SELECT pg_sleep(300)").execute(session.connection());
    tokio::time::timeout(Duration::from_millis(200), slow).await.unwrap_err();
    session.discard();
    within(TIMEOUT, "the claim of the discarded session", expect_new(&store, "1")).await;
    sandbox.tear_down().await.unwrap();
}

/// A network partition: neither side sees the other disconnect.
#[tokio::test]
async fn calls_time_out_during_a_network_partition() {
    let sandbox = shared_sandbox().await;
    let proxy =
        Proxy::start(std::net::SocketAddr::from(([127, 0, 0, 1], sandbox.server().get_port()))).unwrap();
    let options = sandbox.options().statement_timeout(Duration::from_secs(5)).unwrap();
    let proxied = sandbox.server().host("127.0.0.1").port(proxy.addr().port());
    let store = store_at(&sandbox, proxied, options).await;
    let (mut claiming, mut committing) =
        (claimed(&store, "1").await.unwrap(), claimed(&store, "2").await.unwrap());
    committing.prove(&billing(), &[&id("2")]).await.unwrap();
    proxy.blackhole();
    let (consumer, other) = (billing(), id("3"));
    let others = [&other];
    let claimed = claiming.claim(&consumer, &others);
    let (claimed, committed) =
        within(TIMEOUT, "both calls end", async { tokio::join!(claimed, committing.commit()) }).await;
    assert_eq!(claimed.unwrap_err().fault(), Fault::Unavailable);
    assert_eq!(committed.unwrap_err().fault(), Fault::Unknown);
    drop((claiming, committing));
    drop(proxy);
    sandbox.tear_down().await.unwrap();
}
