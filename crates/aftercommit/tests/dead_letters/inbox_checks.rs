//! Replays that are checked against the inbox.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit::inbox::InboxStore;
use aftercommit::inbox::dead_letters::{Bulk, DeadLetterFilter, IfHandled, Outcome};
use aftercommit::inbox::driver::Session;
use aftercommit::inbox::driver::dead_letters::Objection;
use aftercommit::memory::{MemoryBroker, Time};
use aftercommit::sql::{SqliteInbox, SqliteInboxOptions, sqlx};
use aftercommit::{
    Broker, Consumer, DeadLetters, Failure, FailureClass, Handled, Message, Running, handler_fn,
};
use aftercommit_conformance::driver::bare;
use tempfile::TempDir;
use test_support::until::{TIMEOUT, until};

use crate::fixture::{
    DEAD, QUEUE, broker, content, dead_letter_all, dead_letter_of, dead_letters, keyed, subscription,
};

struct Shop {
    broker: MemoryBroker,
    inbox: SqliteInbox,
    _folder: TempDir,
}

impl Shop {
    async fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let inbox =
            SqliteInbox::open(folder.path().join("shop.db"), SqliteInboxOptions::default()).await.unwrap();
        inbox.migrate().await.unwrap();
        sqlx::raw_sql("CREATE TABLE effects (id TEXT)").execute(inbox.pool()).await.unwrap();
        Self { broker: broker(Time::Real).await, inbox, _folder: folder }
    }

    /// Runs a consumer that applies every message.
    async fn consumer(&self, fixed: &Arc<AtomicBool>) -> Running {
        let fixed = Arc::clone(fixed);
        let handler = handler_fn(move |db: &mut sqlx::SqliteConnection, message: &Message| {
            let (fixed, id) = (fixed.load(Ordering::SeqCst), message.id.clone().unwrap());
            Box::pin(async move {
                if !fixed {
                    return Err(Failure::invariant("no such order"));
                }
                let id = String::from_utf8_lossy(&id).into_owned();
                sqlx::query("INSERT INTO effects VALUES (?1)").bind(id).execute(db).await?;
                Ok(Handled::Applied)
            })
        });
        let broker = Arc::new(self.broker.connect());
        bare(Consumer::new(self.inbox.clone(), handler)).start(broker, subscription()).await.unwrap()
    }

    fn dead_letters(&self) -> DeadLetters {
        dead_letters(&self.broker).inbox(self.inbox.clone()).idle_timeout(Duration::from_millis(200))
    }

    async fn effects(&self) -> i64 {
        sqlx::query_scalar("SELECT count(*) FROM effects").fetch_one(self.inbox.pool()).await.unwrap()
    }

    async fn until(&self, what: &str, condition: impl AsyncFn() -> bool) {
        let poll = async || {
            if condition().await { Ok(()) } else { Err(format!("{} effects", self.effects().await)) }
        };
        until(what, TIMEOUT, poll).await;
    }
}

/// Runs `bulk` on all dead letters.
async fn run(dead_letters: DeadLetters, bulk: Bulk) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    dead_letters.run(&DeadLetterFilter::new(), &bulk, |_, outcome, _| outcomes.push(outcome)).await.unwrap();
    outcomes
}

/// A message is applied once however often it is replayed, and a redundant replay is reported.
#[tokio::test]
async fn dead_letter_is_applied_once_however_often_it_is_replayed() {
    let (shop, fixed) = (Shop::new().await, Arc::new(AtomicBool::new(false)));
    let consumer = shop.consumer(&fixed).await;
    let message = Message::new("{}").with_id("evt-1");
    let publisher = shop.broker.publisher().await.unwrap();
    publisher.publish(shop.broker.again(&subscription(), message, Duration::ZERO).unwrap()).await.unwrap();
    let depth = async |queue| shop.broker.depth(queue).unwrap().total();
    shop.until("dead-lettered", async || depth(DEAD).await == 1 && depth(QUEUE).await == 0).await;
    fixed.store(true, Ordering::SeqCst);
    let copy = Message::clone(&content(&shop.broker, DEAD).await[0]);
    assert_matches!(run(shop.dead_letters(), Bulk::replay()).await[..], [Outcome::Replayed]);
    shop.until("applied", async || shop.effects().await == 1 && depth(QUEUE).await == 0).await;

    // The state after a crash between publish and acknowledgement.
    publisher
        .publish(aftercommit::Outgoing::new(shop.broker.dead_letter(&subscription()), copy))
        .await
        .unwrap();
    assert_matches!(run(shop.dead_letters(), Bulk::replay()).await[..], [Outcome::Kept(Objection::Applied)]);
    assert_eq!(depth(DEAD).await, 1);
    let anyway = Bulk::replay().if_handled(IfHandled::Replay);
    assert_matches!(run(shop.dead_letters(), anyway).await[..], [Outcome::Replayed]);
    shop.until("skipped", async || depth(QUEUE).await == 0).await;
    assert_eq!((shop.effects().await, depth(DEAD).await), (1, 0));
    consumer.until(async {}).await.unwrap();
}

/// The message was applied after it failed, the inbox was pruned, and its dead letter remains.
#[tokio::test]
async fn dead_letter_older_than_the_retention_is_kept() {
    let shop = Shop::new().await;
    let message = Message::new("{}").with_id("old");
    let publisher = shop.broker.publisher().await.unwrap();
    publisher
        .publish(dead_letter_of(&message, FailureClass::Crash, Duration::from_secs(3600)))
        .await
        .unwrap();
    let short_retention = shop.dead_letters().retention(Duration::from_secs(600));
    assert_matches!(run(short_retention, Bulk::replay()).await[..], [Outcome::Kept(Objection::Forgotten)]);
    assert_matches!(run(shop.dead_letters(), Bulk::replay()).await[..], [Outcome::Replayed]);
}

/// Attempt counts left over from dead-lettering would end the replay at its first failure.
#[tokio::test]
async fn replay_resets_the_attempt_count() {
    let shop = Shop::new().await;
    dead_letter_all(&shop.broker, &["a"]).await;
    let (consumer, id) = (subscription().consumer, aftercommit::core::MessageId::new("a").unwrap());
    let mut session = shop.inbox.open().await.unwrap();
    for count in 1..=3 {
        assert_eq!(session.record_failure(&consumer, &id, "unavailable").await.unwrap().count, count);
    }
    assert_matches!(run(shop.dead_letters(), Bulk::replay()).await[..], [Outcome::Replayed]);
    assert_eq!(session.record_failure(&consumer, &id, "unavailable").await.unwrap().count, 1);
}

#[tokio::test]
async fn kept_dead_letter_blocks_only_the_later_ones_of_its_key() {
    kept_dead_letter_blocks_its_key(false).await;
    kept_dead_letter_blocks_its_key(true).await;
}

async fn kept_dead_letter_blocks_its_key(is_derived: bool) {
    let shop = Shop::new().await;
    let publisher = shop.broker.publisher().await.unwrap();
    for (id, age) in [("a1", 3600), ("a2", 0), ("b1", 0)] {
        let message = keyed(id, is_derived);
        publisher
            .publish(dead_letter_of(&message, FailureClass::Crash, Duration::from_secs(age)))
            .await
            .unwrap();
    }
    assert_matches!(
        run(shop.dead_letters().retention(Duration::from_secs(600)), Bulk::replay().force_overtaken(true))
            .await[..],
        [Outcome::Kept(Objection::Forgotten), Outcome::Kept(Objection::Blocked), Outcome::Replayed]
    );
}
