//! What waking the relays of other processes costs a producer, on PostgreSQL.
//!
//! 16 connections each loop over BEGIN, the append of one event, and COMMIT, until they have appended 20,000 events in all.
//! One side calls `wake_relays` after each commit, and the baseline does not. No relay runs. A round runs both sides in both
//! orders, each on a new outbox.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use aftercommit_core::Destination;
use aftercommit_outbox::Event;
use aftercommit_sql::PgOutbox;
use futures_util::future::try_join_all;
use sqlx::pool::PoolConnection;
use sqlx::{Connection as _, Postgres};
use tokio::task::JoinSet;

use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::options::Options;
use crate::process::wait_until_idle;
use crate::report::Row;
use crate::target::Target;
use crate::{app, payload};

const TITLE: &str = "16 connections that append, commit and wake the relays ÷ without waking";
const CONNECTIONS: usize = 16;

/// What the connections of one run share.
struct Producer {
    outbox: PgOutbox,
    wakes_relays: bool,
    events: u32,
    next_number: AtomicU32,
}

pub(super) async fn with_wake_ups(target: &Target, options: &Options) -> Result<Row> {
    let events = options.events / 5;
    let seconds = async |wakes_relays| run(target, events, wakes_relays).await;
    let mut rates = Vec::with_capacity(options.rounds);
    for round in 1..=options.rounds {
        // Both orders in each round, because the threshold is close to the drift of the machine.
        let first = seconds(true).await?;
        let baseline = seconds(false).await? + seconds(false).await?;
        let waking = first + seconds(true).await?;
        let [a, b] = [waking, baseline].map(|seconds| 2.0 * f64::from(events) / seconds);
        eprintln!("{TITLE}: round {round} of {}: {a:.0}/s ÷ {b:.0}/s = {:.2}", options.rounds, a / b);
        rates.push([a, b]);
    }
    Ok(Row::of_rates(TITLE, &rates, Some(0.95), None))
}

/// Returns the seconds that the appends took.
async fn run(target: &Target, events: u32, wakes_relays: bool) -> Result<f64> {
    let mut fixture = Fixture::open(target).await?;
    // The queue is declared only because closing deletes it.
    fixture.declare().await?;
    // The pool has two more connections, so a notification does not wait for a producer's.
    let store = app::store(target, &fixture.name, CONNECTIONS).await?;
    let connections = try_join_all((0..CONNECTIONS).map(|_| store.pool().acquire())).await?;
    let producer =
        Arc::new(Producer { outbox: store.outbox(), wakes_relays, events, next_number: AtomicU32::new(0) });
    fixture.settle_database().await?;
    wait_until_idle().await?;

    let began = Instant::now();
    let mut loops = JoinSet::new();
    for connection in connections {
        loops.spawn(Arc::clone(&producer).append_on(connection));
    }
    while let Some(ended) = loops.join_next().await {
        ended??;
    }
    let seconds = began.elapsed().as_secs_f64();

    let found: i64 = sqlx::query_scalar("SELECT count(*) FROM outbox_events").fetch_one(store.pool()).await?;
    if found != i64::from(events) {
        return Err(Error::new(format!("appended {events} events, but the outbox has {found}")));
    }
    fixture.close().await?;
    Ok(seconds)
}

impl Producer {
    async fn append_on(self: Arc<Self>, mut connection: PoolConnection<Postgres>) -> Result<()> {
        loop {
            let number = self.next_number.fetch_add(1, Ordering::Relaxed);
            if number >= self.events {
                return Ok(());
            }
            let event = Event::new(Destination::new("orders"), payload::message(number))?;
            let mut transaction = connection.begin().await?;
            self.outbox.append(&mut transaction, &[event]).await?;
            transaction.commit().await?;
            if self.wakes_relays {
                self.outbox.wake_relays();
            }
        }
    }
}
