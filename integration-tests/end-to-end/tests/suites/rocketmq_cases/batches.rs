//! Identical members of a classic client's batch, which a redelivery or a second instance cannot tell apart.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aftercommit_conformance::driver::bare;
use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{BoxError, Broker, Failure, IdPolicy, RetryPolicy, Subscription};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::metrics::Metrics;
use aftercommit_end_to_end::products::{self, Product};
use aftercommit_end_to_end::test_consumer::{self, Killable, Tune, outcomes, shut_down};
use aftercommit_end_to_end::unique_suffix;
use aftercommit_end_to_end::until::{TIMEOUT, until_eq, until_true};
use aftercommit_inbox::dead_letters::{Bulk, DeadLetterFilter, Query, StoredFailures};
use aftercommit_inbox::{Consumer, DeadLetters, Handled, Running, handler_fn, metric};
use aftercommit_sql::PgInbox;
use sqlx::PgConnection;
use test_support::lease::on_lease;
use test_support::rocketmq::classic::send_batch;
use tokio::sync::Semaphore;

use crate::support::TestResult;

trials!("batches":
    restart_with_failures_at_the_broker_loses_no_identical_member,
    restart_with_position_ids_and_blocking_keys_loses_no_identical_member,
    restart_in_lease_mode_loses_no_identical_member,
    restart_of_an_orderly_group_loses_no_identical_member,
    crash_after_the_first_commit_loses_no_identical_member,
    identical_members_that_reached_no_consumer_are_not_skipped,
    identical_members_that_are_divided_between_instances_are_not_skipped,
    redelivered_messages_without_identical_members_are_duplicates,
    resent_and_reread_batches_are_duplicates,
    single_messages_have_no_extra_records,
    unrecorded_members_that_are_redelivered_to_different_instances_are_not_skipped,
    part_that_no_instance_recorded_is_not_taken_for_an_applied_one,
    member_that_is_redelivered_while_its_identical_one_is_handled_is_not_skipped,
);

const PLENTY: usize = 1000;

/// A topic whose consumers' handlers each wait for a permit.
struct Batches {
    url: String,
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    database: Database,
    permits: Arc<Semaphore>,
    calls: Arc<AtomicU64>,
    is_leased: bool,
    tune: Tune,
}

impl Batches {
    async fn new(query: &str, change: fn(Subscription) -> Subscription) -> Result<Self, BoxError> {
        Metrics::install();
        let url = format!("{}&invisible_time=10000{query}", Product::RocketMq.url(""));
        let name = format!("members-{}", unique_suffix());
        let broker = products::connect(&url).await?;
        let subscription = change(Subscription::new(&name, &name)?.unordered().failures_at_broker());
        broker.declare(&subscription).await?;
        Ok(Self {
            url,
            broker,
            subscription,
            database: test_consumer::database().await?,
            permits: Arc::new(Semaphore::new(0)),
            calls: Arc::default(),
            is_leased: false,
            tune: |consumer| consumer.lanes(1),
        })
    }

    /// A topic with one batch, for a subscription with failures in the database.
    async fn sent(bodies: &str, has_ids: bool) -> Result<Self, BoxError> {
        let batches = Self::new("", Subscription::failures_in_database).await?;
        batches.send(bodies, has_ids).await;
        Ok(batches)
    }

    /// Each character is the body of a member.
    async fn send(&self, bodies: &str, has_ids: bool) {
        let members = Vec::from_iter((0..bodies.len()).map(|index| (&bodies[index..=index], &[][..])));
        send_batch(&self.url, &self.subscription.source, 0, has_ids, &members).await;
    }

    fn consumer(&self) -> Consumer<PgInbox> {
        let (permits, calls) = (Arc::clone(&self.permits), Arc::clone(&self.calls));
        let work = move || {
            calls.fetch_add(1, Ordering::SeqCst);
            let permit = Arc::clone(&permits).acquire_owned();
            async move {
                permit.await.unwrap().forget();
                Ok::<_, Failure>(Handled::Applied)
            }
        };
        let store = self.database.inbox();
        (self.tune)(if self.is_leased {
            bare(Consumer::leased(store, on_lease(move |_| work())))
        } else {
            bare(Consumer::new(store, handler_fn(move |_: &mut PgConnection, _| Box::pin(work()))))
        })
    }

    async fn start(&self) -> Result<Running, BoxError> {
        Ok(self.consumer().start(Arc::clone(&self.broker), self.subscription.clone()).await?)
    }

    /// Starts a consumer whose messages and acknowledgements pass through the returned proxy. A kill cuts its connections.
    async fn start_killable(&self) -> Result<(Arc<Proxy>, Killable), BoxError> {
        let proxy = Arc::new(super::proxy()?);
        let broker = super::connect_through(&proxy).await?;
        let consumer = self.consumer();
        let subscription = self.subscription.clone();
        let start = async move { Ok(consumer.start(broker, subscription).await?) };
        Ok((Arc::clone(&proxy), Killable::start(start, move || proxy.cut()).await?))
    }

    fn count(&self, outcome: &str) -> u64 {
        outcomes(self.subscription.consumer.as_str(), outcome)
    }

    /// How many messages were applied, dead-lettered and skipped as duplicates.
    fn counts(&self) -> [u64; 3] {
        ["applied", "parked", "duplicate"].map(|outcome| self.count(outcome))
    }

    async fn until_outcomes(&self, members: u64) {
        until_true("an outcome for each member", TIMEOUT, || self.counts().iter().sum::<u64>() >= members)
            .await;
    }

    /// While no handler has a permit, a received message is in flight or a dead letter.
    async fn until_received(&self, messages: u64) {
        let in_flight = || Metrics::read().count(self.subscription.consumer.as_str(), metric::IN_FLIGHT, "");
        until_true("the receipt of every message", TIMEOUT, || {
            self.count("parked") + in_flight() == messages
        })
        .await;
    }

    async fn until_called(&self, calls: u64) {
        until_true("the handler's call", TIMEOUT, || self.calls.load(Ordering::SeqCst) >= calls).await;
    }

    /// Expects that each of `members` is applied or a dead letter, and that a replay applies the dead letters.
    async fn loses_none(self, members: u64) -> TestResult {
        self.permits.add_permits(PLENTY);
        let running = self.start().await?;
        self.until_outcomes(members).await;
        let [applied, dead, skipped] = self.counts();
        assert_eq!((applied + dead, skipped), (members, 0));
        assert!(dead > 0, "no member was ambiguous");

        let (filter, bulk) =
            (DeadLetterFilter::new().error("identical member"), Bulk::replay().force_overtaken(true));
        let summary = if self.subscription.has_failures_at_broker() {
            let letters = DeadLetters::new(Arc::clone(&self.broker), self.subscription.clone());
            letters.inbox(self.database.inbox()).run(&filter, &bulk, |_, _, _| {}).await?
        } else {
            StoredFailures::new(&self.database.inbox())?.run(&Query::new(filter), &bulk, |_, _, _| {}).await?
        };
        assert_eq!(summary.replayed, dead);
        until_true("the replayed members", TIMEOUT, || self.count("applied") >= members).await;
        shut_down(running).await?;
        assert_eq!(self.counts(), [members, dead, 0]);
        self.database.drop_schema().await;
        Ok(())
    }

    /// Shuts an instance down while it handles the first of ten identical members.
    async fn restart(self, has_ids: bool) -> TestResult {
        self.send("aaaaaaaaaa", has_ids).await;
        let running = self.start().await?;
        self.until_called(1).await;
        running.shut_down();
        self.permits.add_permits(PLENTY);
        running.ended().await?;
        self.loses_none(10).await
    }
}

async fn restart_with_failures_at_the_broker_loses_no_identical_member() -> TestResult {
    Batches::new("", |subscription| subscription).await?.restart(true).await
}

async fn restart_with_position_ids_and_blocking_keys_loses_no_identical_member() -> TestResult {
    let blocking = |subscription: Subscription| {
        subscription
            .failures_in_database()
            .with_retry(RetryPolicy::default().blocking_keys().blocking_dead_letters())
    };
    let tune: Tune = |consumer| consumer.lanes(1).max_batch(4).ids(IdPolicy::position()).ordered_keyless();
    Batches { tune, ..Batches::new("", blocking).await? }.restart(false).await
}

async fn restart_in_lease_mode_loses_no_identical_member() -> TestResult {
    Batches { is_leased: true, ..Batches::new("", Subscription::failures_in_database).await? }
        .restart(true)
        .await
}

async fn restart_of_an_orderly_group_loses_no_identical_member() -> TestResult {
    Batches::new("&fifo=true", Subscription::failures_in_database).await?.restart(true).await
}

/// The only redelivery looks like that of the first member, and the second has no inbox record.
async fn crash_after_the_first_commit_loses_no_identical_member() -> TestResult {
    let batches = Batches::sent("aa", true).await?;
    let (_, instance) = batches.start_killable().await?;
    batches.permits.add_permits(1);
    batches.until_called(2).await;
    let name = batches.subscription.consumer.as_str();
    until_true("the acknowledgement", TIMEOUT, || test_consumer::settlements(name, "confirmed") == 1).await;
    instance.kill();
    let open = "SELECT count(*) FROM pg_locks WHERE relation = 'inbox_messages'::regclass";
    until_eq("the end of its transaction", TIMEOUT, || batches.database.number(open), 0).await;
    batches.loses_none(2).await
}

/// As when a poll returns to a source that is closing.
async fn identical_members_that_reached_no_consumer_are_not_skipped() -> TestResult {
    let batches = Batches::sent("aaa", false).await?;
    let mut source = batches.broker.source(&batches.subscription).await?;
    drop(source.recv(3).await?);
    source.close().await?;
    batches.loses_none(3).await
}

/// The first instance has room for two members, and the second receives the rest.
async fn identical_members_that_are_divided_between_instances_are_not_skipped() -> TestResult {
    for (bodies, has_ids) in [("aaaa", true), ("aaa", true), ("abac", true), ("aba", false)] {
        let batches = Batches::sent(bodies, has_ids).await?;
        let small = batches.subscription.clone().with_prefetch(2)?;
        let first = batches.consumer().start(Arc::clone(&batches.broker), small).await?;
        batches.until_called(1).await;
        let (second, members) = (batches.start().await?, bodies.len() as u64);
        batches.until_received(members).await;
        // Unless it is alone and has an id, the member is found before a handler could fail or an instance stop.
        if bodies != "aaa" {
            until_true("the dead letter", TIMEOUT, || batches.count("parked") > 0).await;
        }
        batches.permits.add_permits(PLENTY);
        batches.until_outcomes(members).await;
        tokio::try_join!(shut_down(first), shut_down(second))?;
        batches.loses_none(members).await?;
    }
    Ok(())
}

/// The acknowledgements of a message and two batches are lost.
async fn redelivered_messages_without_identical_members_are_duplicates() -> TestResult {
    tokio::try_join!(redeliver(""), redeliver("&fifo=true")).map(drop)
}

async fn redeliver(query: &str) -> TestResult {
    // An orderly poll takes only its queue's share of the prefetch.
    let batches = Batches::new(query, |it| it.failures_in_database().with_prefetch(100).unwrap()).await?;
    for (bodies, has_ids) in [("abc", false), ("a", true), ("abc", true)] {
        batches.send(bodies, has_ids).await;
    }
    let (proxy, instance) = batches.start_killable().await?;
    batches.until_received(7).await;
    proxy.refuse();
    proxy.cut();
    batches.permits.add_permits(PLENTY);
    until_true("the commits", TIMEOUT, || batches.count("applied") == 7).await;
    instance.kill();

    let running = batches.start().await?;
    until_true("the redeliveries", TIMEOUT, || batches.count("duplicate") + batches.count("parked") >= 7)
        .await;
    shut_down(running).await?;
    assert_eq!(batches.counts(), [7, 0, 7]);
    batches.database.drop_schema().await;
    Ok(())
}

/// Each is read by a new instance. A second group with the same consumer name reads the same records, as after an offset reset.
async fn resent_and_reread_batches_are_duplicates() -> TestResult {
    let batches = Batches::new("", Subscription::failures_in_database).await?;
    batches.permits.add_permits(PLENTY);
    let reread = products::connect(&format!("{}&group=again-{}", batches.url, unique_suffix())).await?;
    reread.declare(&batches.subscription).await?;
    let id = [("UNIQ_KEY", "7F00000100002A9F")];
    for (broker, is_sent, handled) in
        [(&batches.broker, true, 2), (&batches.broker, true, 4), (&reread, false, 8)]
    {
        if is_sent {
            send_batch(&batches.url, &batches.subscription.source, 0, false, &[("a", &id), ("b", &id)]).await;
        }
        let running = batches.consumer().start(Arc::clone(broker), batches.subscription.clone()).await?;
        batches.until_outcomes(handled).await;
        shut_down(running).await?;
        assert_eq!(batches.counts(), [2, 0, handled - 2]);
    }
    batches.database.drop_schema().await;
    Ok(())
}

async fn single_messages_have_no_extra_records() -> TestResult {
    let batches = Batches::new("", Subscription::failures_in_database).await?;
    batches.permits.add_permits(PLENTY);
    for _ in 0..3 {
        batches.send("a", true).await;
    }
    let running = batches.start().await?;
    until_true("the commits", TIMEOUT, || batches.count("applied") == 3).await;
    shut_down(running).await?;
    assert_eq!(batches.database.number("SELECT count(*) FROM inbox_messages").await, 3);
    batches.database.drop_schema().await;
    Ok(())
}

/// As when the broker responds to the poll of an instance that has died.
async fn part_that_no_instance_recorded_is_not_taken_for_an_applied_one() -> TestResult {
    tokio::try_join!(lose_first_half("abac", true), lose_first_half("aa", false)).map(drop)
}

async fn lose_first_half(bodies: &str, has_ids: bool) -> TestResult {
    let batches = Batches::sent(bodies, has_ids).await?;
    let half = bodies.len() / 2;
    let mut source =
        batches.broker.source(&batches.subscription.clone().with_prefetch(half.try_into()?)?).await?;
    let part = source.recv(half).await?;
    batches.permits.add_permits(PLENTY);
    let running = batches.start().await?;
    until_true("the other part", TIMEOUT, || batches.count("applied") == half as u64).await;
    shut_down(running).await?;
    drop(part);
    source.close().await?;
    batches.loses_none(bodies.len() as u64).await
}

/// Nothing is acknowledged yet when the redelivery arrives.
async fn member_that_is_redelivered_while_its_identical_one_is_handled_is_not_skipped() -> TestResult {
    let batches = Batches::sent("aa", false).await?;
    let mut source = batches.broker.source(&batches.subscription.clone().with_prefetch(1)?).await?;
    let part = source.recv(1).await?;
    let running = batches.start().await?;
    batches.until_called(1).await;
    drop(part);
    source.close().await?;
    batches.until_received(2).await;
    batches.permits.add_permits(PLENTY);
    until_true("the second outcome", TIMEOUT, || batches.count("parked") + batches.count("duplicate") > 0)
        .await;
    shut_down(running).await?;
    batches.loses_none(2).await
}

async fn unrecorded_members_that_are_redelivered_to_different_instances_are_not_skipped() -> TestResult {
    let batches = Batches::sent("aa", false).await?;
    let mut source = batches.broker.source(&batches.subscription).await?;
    drop(source.recv(2).await?);
    source.close().await?;
    let small = batches.subscription.clone().with_prefetch(1)?;
    let first = batches.consumer().start(Arc::clone(&batches.broker), small).await?;
    batches.until_called(1).await;
    let second = batches.start().await?;
    until_true("the dead letter", TIMEOUT, || batches.count("parked") == 1).await;
    batches.permits.add_permits(PLENTY);
    tokio::try_join!(shut_down(first), shut_down(second))?;
    batches.loses_none(2).await
}
