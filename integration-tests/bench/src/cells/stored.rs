//! A consumer with failures in the database: when nothing fails, beside waiting messages, and during a replay.
//!
//! It handles three times `--messages` as in the cell `one`. On Kafka, whose messages have keys, it also sets
//! `blocking_keys`.
//!
//! - `healthy`: no message fails, and the baseline keeps its failures at the broker. The extra work is two polls a second
//!   and, with `blocking_keys`, about one query for each prefetch. That is less than the spread of five rounds.
//! - `waiting`: the table also holds 1,000 messages for each of 100 other keys, which are due in an hour.
//! - `replay`: every message is dead-lettered first. The clock runs from the start of the replay to the last handler's
//!   write. A replayed message also costs an update, a lease and a deletion.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_core::{Failure, Message, MessageId, Subscription};
use aftercommit_inbox::dead_letters::{Bulk, Query, StoredFailures};
use aftercommit_inbox::driver::failures::{Record, Scope};
use aftercommit_inbox::{Consumer, InboxStore as _, handler_fn};
use aftercommit_sql::PgInbox;

use super::throughput::{row, shape};
use crate::error::Result;
use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::options::Options;
use crate::process::wait_until_idle;
use crate::report::Row;
use crate::rounds::{Run, Started, fill_and_drain, repeat, run_pair};
use crate::target::{Product, Target};
use crate::{app, payload};

const LANES: usize = 16;
const BLOCKED_KEYS: u32 = 100;
const WAITING_PER_KEY: u32 = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Broker,
    Database,
    Waiting,
    Replay,
}

pub(super) async fn healthy(target: &Target, options: &Options) -> Result<Row> {
    compare(target, options, "nothing fails ÷ broker storage", [Side::Database, Side::Broker], 0.95).await
}

pub(super) async fn waiting(target: &Target, options: &Options) -> Result<Row> {
    let title = format!("{} messages waiting ÷ broker storage, none", BLOCKED_KEYS * WAITING_PER_KEY);
    compare(target, options, &title, [Side::Waiting, Side::Broker], 0.8).await
}

pub(super) async fn replay(target: &Target, options: &Options) -> Result<Row> {
    compare(target, options, "replaying and handling ÷ consuming", [Side::Replay, Side::Database], 0.5).await
}

async fn compare(
    target: &Target,
    options: &Options,
    title: &str,
    sides: [Side; 2],
    required: f64,
) -> Result<Row> {
    let round = async |round| run_pair(round, sides, async |side| run(target, options, side).await).await;
    Ok(row(title, &repeat(options.rounds, title, round).await?, Some(required), None))
}

async fn run(target: &Target, options: &Options, side: Side) -> Result<Run> {
    let (messages, prefetch) = (options.messages * 3, shape(options, LANES, 1)?.prefetch);
    let mut fixture = Fixture::open(target).await?;
    app::declare(&fixture).await?;
    let mut subscription = app::subscription(&fixture.name)?.with_prefetch(prefetch)?;
    if side != Side::Broker {
        subscription = subscription.failures_in_database();
        // Only there do messages have keys.
        if target.product == Product::Kafka {
            subscription.retry = subscription.retry.blocking_keys();
        }
    }
    let store = app::store(target, &fixture.name, LANES).await?;
    if side == Side::Waiting {
        fill_waiting(&store, &Scope::of(&subscription)).await?;
    }
    let run = if side == Side::Replay {
        fail_and_replay(&mut fixture, store, subscription, messages).await?
    } else {
        let start = async |fixture: &Fixture, meter: &Arc<Meter>| {
            let consumer = app::inserting(store).lanes(LANES);
            app::subscribe(fixture, consumer, subscription, meter).await.map(Started::Consumer)
        };
        fill_and_drain(&mut fixture, messages, prefetch, start).await?
    };
    fixture.close().await?;
    Ok(run)
}

async fn fill_waiting(store: &PgInbox, scope: &Scope) -> Result<()> {
    let table = store.failure_store();
    for key in 0..BLOCKED_KEYS {
        let record = |number| {
            let id = payload::id(u32::MAX - key * WAITING_PER_KEY - number);
            let message =
                Message::new(payload::body()).with_id(id.clone()).with_key(format!("blocked-{key}"));
            Record::new(scope, Arc::new(message), MessageId::new(id).ok())
        };
        table.enqueue(scope, &Vec::from_iter((0..WAITING_PER_KEY).map(record))).await?;
    }
    sqlx::raw_sql("UPDATE inbox_failure_keys SET due_at = now() + interval '1 hour'")
        .execute(store.pool())
        .await?;
    Ok(())
}

/// Dead-letters every message, and measures from the start of the replay until the last handler has written its row.
async fn fail_and_replay(
    fixture: &mut Fixture,
    store: PgInbox,
    subscription: Subscription,
    messages: u32,
) -> Result<Run> {
    let [failed, replayed] = [(); 2].map(|()| Meter::new(messages));
    let is_fixed = Arc::new(AtomicBool::new(false));
    let shared = (Arc::clone(&is_fixed), Arc::clone(&replayed));
    let handler = handler_fn(move |db, message| {
        let (is_fixed, replayed) = shared.clone();
        Box::pin(async move {
            if !is_fixed.load(Ordering::Acquire) {
                return Err(Failure::poison("planned failure"));
            }
            app::apply(db, message).await.inspect(|_| replayed.confirmed(0))
        })
    });
    fixture.fill(messages).await?;
    fixture.settle().await?;
    let (failures, prefetch) = (StoredFailures::new(&store)?, subscription.prefetch.unwrap_or_default());
    let consumer =
        app::subscribe(fixture, Consumer::new(store, handler).lanes(LANES), subscription, &failed).await?;
    failed.finished().await?;
    fixture.settle_database().await?;
    wait_until_idle().await?;
    is_fixed.store(true, Ordering::Release);
    replayed.received();
    failures.run(&Query::default(), &Bulk::replay().force_overtaken(true), |_, _, _| {}).await?;
    Started::Consumer(consumer).finish(fixture, &replayed).await?;
    Run::of(&replayed, messages, fixture.verify(messages, prefetch).await?)
}
