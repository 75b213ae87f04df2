//! Lease completions that share a commit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use aftercommit_conformance::driver::bare;
use aftercommit_conformance::driver::faults::{Fault, FaultyStore, Script, Seam, Side};
use aftercommit_core::{Failure, Message};
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::driver::lease::Acquisition;
use aftercommit_inbox::{Consumer, Handled, LeaseHandler, LeaseRouter, Outcome, Running};
use test_support::lease::on_lease;
use test_support::suites::AnyStore;
use tokio::sync::Semaphore;

use crate::database::{Database, HOUR, Store, granted, key};
use crate::harness::{Harness, billing_orders, eventually, message, stop};

on_each_database!(
    with_model [
        completions_share_commits_and_do_not_wait_for_a_slow_handler,
        completions_with_writes_have_their_own_transactions,
        lost_lease_fails_only_its_own_message,
        failed_or_unanswered_commit_repeats_no_call,
        leases_are_completed_together_only_if_all_are_held,
    ],
);

const MESSAGES: usize = 20;

type Faulty = FaultyStore<AnyStore>;

/// Handlers that return together, when the test lets them.
#[derive(Clone)]
struct Calls {
    started: Arc<AtomicUsize>,
    may_return: Arc<Semaphore>,
}

impl Calls {
    fn new() -> Self {
        Self { started: Arc::default(), may_return: Arc::new(Semaphore::new(0)) }
    }

    async fn call(self, message: Message) -> Result<Handled, Failure> {
        self.started.fetch_add(1, SeqCst);
        self.may_return.acquire().await.unwrap().forget();
        Ok(if message.key.unwrap() == "0" { Handled::Rejected } else { Handled::Applied })
    }

    fn handler(&self) -> impl LeaseHandler<Faulty> + use<> {
        let calls = self.clone();
        LeaseRouter::new().fallback(on_lease(move |lease| calls.clone().call(lease.message().clone())))
    }

    /// Returns once every message is in its handler.
    async fn start<'a, S: Store>(
        &self,
        database: &'a Database<S>,
        script: &Script,
        handler: impl LeaseHandler<Faulty>,
    ) -> (Harness<'a, S>, Running) {
        let harness = Harness::new(database, billing_orders()).await;
        let store = FaultyStore::new(harness.any_store().await, script.clone());
        let running = harness.start(bare(Consumer::leased(store, handler)).lanes(MESSAGES)).await;
        harness.send((0..MESSAGES).map(|key| message(&key.to_string(), 1))).await;
        eventually(async || self.started.load(SeqCst), MESSAGES).await;
        (harness, running)
    }
}

fn commits(script: &Script) -> usize {
    script.trace().iter().filter(|point| point.seam == Seam::Commit && point.side == Side::After).count()
}

async fn expect_outcomes(running: &Running, applied: usize, rejected: usize) {
    let counts = async || [Outcome::Applied, Outcome::Rejected].map(|it| running.counts().get(it));
    eventually(counts, [applied as u64, rejected as u64]).await;
}

async fn completions_share_commits_and_do_not_wait_for_a_slow_handler<S: Store>(database: &Database<S>) {
    let calls = Calls::new();
    let script = Script::record();
    let (harness, running) = calls.start(database, &script, calls.handler()).await;
    calls.may_return.add_permits(MESSAGES - 1);
    eventually(async || database.sandbox.claims().await.unwrap().len(), MESSAGES - 1).await;
    calls.may_return.add_permits(1);
    harness.expect(MESSAGES, &[]).await;
    expect_outcomes(&running, MESSAGES - 1, 1).await;
    assert!(commits(&script) < MESSAGES, "{}", commits(&script));
    stop(running).await;
}

async fn completions_with_writes_have_their_own_transactions<S: Store>(database: &Database<S>) {
    let calls = Calls::new();
    let script = Script::record();
    let writes = Arc::new(AtomicUsize::new(0));
    let handler = {
        let calls = calls.clone();
        let writes = Arc::clone(&writes);
        on_lease(move |lease| calls.clone().call(lease.message().clone())).with_write(move |_| {
            writes.fetch_add(1, SeqCst);
        })
    };
    let (harness, running) = calls.start(database, &script, LeaseRouter::new().fallback(handler)).await;
    calls.may_return.add_permits(MESSAGES);
    harness.expect(MESSAGES, &[]).await;
    assert_eq!([commits(&script), writes.load(SeqCst)], [MESSAGES; 2]);
    stop(running).await;
}

async fn lost_lease_fails_only_its_own_message<S: Store>(database: &Database<S>) {
    let calls = Calls::new();
    let (harness, running) = calls.start(database, &Script::record(), calls.handler()).await;
    let successor = key("7-1");
    // A heartbeat may renew the lease in between.
    let take_over = async || {
        database.pass(HOUR).await;
        matches!(database.acquire(&successor).await, Acquisition::Granted { attempt: 2, .. })
    };
    eventually(take_over, true).await;
    calls.may_return.add_permits(MESSAGES);
    expect_outcomes(&running, MESSAGES - 2, 1).await;
    assert_eq!(database.complete(&mut database.store.open().await.unwrap(), &successor).await, Some(Ok(())));
    harness.expect(MESSAGES, &[]).await;
    assert_eq!(calls.started.load(SeqCst), MESSAGES);
    stop(running).await;
}

async fn failed_or_unanswered_commit_repeats_no_call<S: Store>(database: &Database<S>) {
    for (seam, side, fault) in [
        (Seam::Claim, Side::Before, Fault::Fail),
        (Seam::Commit, Side::Before, Fault::Fail),
        (Seam::Commit, Side::After, Fault::LoseAnswer),
    ] {
        let calls = Calls::new();
        let script = Script::record().at(seam, side, 0, fault);
        let (harness, running) = calls.start(database, &script, calls.handler()).await;
        calls.may_return.add_permits(MESSAGES);
        harness.expect(MESSAGES, &[]).await;
        // After an unanswered commit, a rejected message counts as applied too.
        let handled =
            async || running.counts().get(Outcome::Applied) + running.counts().get(Outcome::Rejected);
        eventually(handled, MESSAGES as u64).await;
        assert!(script.has_fired());
        assert_eq!(calls.started.load(SeqCst), MESSAGES);
        stop(running).await;
    }
}

async fn leases_are_completed_together_only_if_all_are_held<S: Store>(database: &Database<S>) {
    let [first, former, holder] = ["'); -- {leases} $1", "b", "b"].map(key);
    database.acquire(&former).await;
    database.pass(HOUR).await;
    assert_eq!(database.acquire_all(&[&first, &holder]).await, [granted(1, None), granted(2, Some(&former))]);
    let mut session = database.store.open().await.unwrap();
    for (keys, are_held) in [([&first, &former], false), ([&first, &holder], true)] {
        let ids = keys.map(|key| &key.id);
        assert_eq!(session.begin_and_claim(&first.consumer, &ids).await.unwrap(), [true; 2]);
        assert_eq!(database.store.complete_leases(session.connection(), &keys).await.unwrap(), are_held);
        if are_held {
            session.prove_and_commit(&first.consumer, &ids).await
        } else {
            session.rollback().await
        }
        .unwrap();
    }
    drop(session);
    for key in [first, holder] {
        assert!(!database.store.renew_lease(&key, HOUR).await.unwrap());
    }
}
