//! The response to COMMIT is lost, so the outcome is unknown until the message is claimed again.

use std::time::Duration;

use aftercommit_conformance::driver::proxy::{Direction, Pattern, Trigger};
use aftercommit_conformance::proxy::Proxy;
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::Running;
use aftercommit_sql::PgInbox;
use tokio::time::timeout;

use super::fixture::{Fixture, ids};

/// The end of the query that commits.
const COMMIT: &[u8] = b"; COMMIT\0";

/// The server's command tag, as the last result of a query. After a batch, a ParameterStatus (`S`) for the reset
/// `default_transaction_read_only` precedes ReadyForQuery (`Z`).
fn committed() -> Pattern {
    const TAG: &[u8] = b"C\0\0\0\x0bCOMMIT\0";
    Pattern::predicate(TAG.len(), |seen| {
        let is_last = |window: &[u8]| matches!(window.strip_prefix(TAG), Some(b"S" | b"Z"));
        seen.windows(TAG.len() + 1).position(is_last).map(|start| start..start + TAG.len() + 1)
    })
}

struct Proxied {
    fixture: Fixture,
    proxy: Proxy,
    running: Running,
}

async fn behind_a_proxy(name: &str, statement_timeout: Duration) -> Proxied {
    let fixture = Fixture::new(name).await;
    let (proxy, db) = fixture.proxied().await;
    let options = fixture.db.options().statement_timeout(statement_timeout).unwrap();
    let inbox = PgInbox::with_options(db.pool(6), options);
    let running = fixture.start(fixture.lanes_only(inbox)).await;
    Proxied { fixture, proxy, running }
}

async fn assert_applied_once(proxied: Proxied, fault: Trigger) {
    let Proxied { fixture, proxy, running } = proxied;
    let ids = ids(60);
    for part in ids.chunks(20) {
        fixture.queue.publish(part).await;
    }
    timeout(TIMEOUT, fault.fired()).await.expect("the fault fires");
    // The effect is visible before its lane learns the outcome; a shutdown now would release the message undecided.
    let decided = || fixture.outcomes("applied") + fixture.outcomes("duplicate") == 60;
    until_true("all messages have an outcome", TIMEOUT, decided).await;
    fixture.finish_clean([running], &ids).await;
    assert_eq!(fixture.faults("unknown"), 1);
    assert_eq!(fixture.outcomes("applied"), 60, "the lane's own commit was counted as a duplicate");
    drop(proxy);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_whose_response_is_cut_off_has_one_effect() {
    let proxied = behind_a_proxy("answer", TIMEOUT).await;
    let fault = proxied.proxy.cut_before(Direction::ToClient, committed());
    assert_applied_once(proxied, fault).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_that_never_arrives_has_one_effect() {
    let proxied = behind_a_proxy("arrival", TIMEOUT).await;
    let fault = proxied.proxy.cut_before(Direction::ToServer, Pattern::bytes(COMMIT));
    assert_applied_once(proxied, fault).await;
}

/// The connection stays open, so the client must time out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_whose_response_times_out_has_one_effect() {
    // The client waits slightly longer than the statement timeout.
    let proxied = behind_a_proxy("silence", Duration::from_secs(10)).await;
    let fault = proxied.proxy.swallow_answers_after(Pattern::bytes(COMMIT));
    assert_applied_once(proxied, fault).await;
}
