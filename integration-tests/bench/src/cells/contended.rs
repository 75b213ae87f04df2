//! Batches whose messages update the same few rows, so that lanes block or deadlock each other.
//!
//! Four lanes handle 6,000 messages for at most 10 s, with batches of 50 against none. Each message increments one of 100
//! rows, chosen by a hash of its id. The rows' sum must equal the number of inbox records.

use std::hash::{DefaultHasher, Hasher as _};
use std::time::Duration;

use aftercommit_core::Failure;
use aftercommit_inbox::{Consumer, Handled, handler_fn};
use aftercommit_sql::PgInbox;
use sqlx::{Connection as _, PgConnection};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::throughput::shape;
use crate::app;
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::options::Options;
use crate::plain::Shape;
use crate::report::Row;
use crate::rounds::compare_rates;
use crate::target::Target;

const TITLE: &str = "100 contended rows: `max_batch(50)` ÷ `max_batch(1)`";
const ROWS: i64 = 100;
/// A consumer that keeps deadlocking would need many minutes for the backlog.
const TIME_LIMIT: Duration = Duration::from_secs(10);

pub(super) async fn shared_rows(target: &Target, options: &Options) -> Result<Row> {
    let batched = shape(options, 4, 50)?;
    let sides = [batched, Shape { batch: 1, ..batched }];
    let side = async |shape| run(target, shape, options.messages).await;
    let rates = compare_rates(options.rounds, TITLE, sides, side).await?;
    Ok(Row::of_rates(TITLE, &rates, Some(0.8), Some(1.0)))
}

/// Messages per second, until the last acknowledgement or the time limit.
async fn run(target: &Target, shape: Shape, messages: u32) -> Result<f64> {
    let mut fixture = Fixture::open(target).await?;
    let mut db = PgConnection::connect_with(&fixture.postgres()).await?;
    sqlx::query("CREATE TABLE totals (id bigint PRIMARY KEY, total integer NOT NULL)")
        .execute(&mut db)
        .await?;
    sqlx::query("INSERT INTO totals SELECT generate_series(0, $1 - 1), 0")
        .bind(ROWS)
        .execute(&mut db)
        .await?;
    app::declare(&fixture).await?;
    fixture.fill(messages).await?;
    fixture.settle_database().await?;

    let meter = Meter::new(messages);
    let measured = CancellationToken::new();
    let store = app::store(target, &fixture.name, shape.connections).await?;
    let consumer = updating(store, measured.clone()).lanes(shape.connections).max_batch(shape.batch);
    let running = app::start_metered(&fixture, consumer, shape.prefetch, &meter).await?;
    let finished = timeout(TIME_LIMIT, meter.done().cancelled()).await.is_ok();
    let elapsed = meter.took().map_or_else(|| meter.elapsed(), |(took, _)| took);
    let applied = verified_sum(&mut db).await?;
    measured.cancel();

    if elapsed.is_zero() {
        return Err(Error::new(format!("no message was delivered in {TIME_LIMIT:?}")));
    }
    if !finished {
        eprintln!("max_batch({}) stopped after {TIME_LIMIT:?} at {applied} of {messages}", shape.batch);
    } else if applied == messages {
        fixture.check_acknowledged().await?;
    } else {
        return Err(Error::new(format!("{messages} messages were acknowledged, but the sum is {applied}")));
    }
    running.until(async {}).await?;
    fixture.close().await?;
    Ok(f64::from(applied) / elapsed.as_secs_f64())
}

/// Stops updating once the run is `measured`, so that further deadlocks cannot delay the shutdown.
fn updating(store: PgInbox, measured: CancellationToken) -> Consumer<PgInbox> {
    Consumer::new(
        store,
        handler_fn(move |db, message| {
            Box::pin(increment(db, (!measured.is_cancelled()).then(|| row_of(app::text(message)))))
        }),
    )
}

async fn increment(db: &mut PgConnection, row: Option<i64>) -> Result<Handled, Failure> {
    if let Some(row) = row {
        sqlx::query("UPDATE totals SET total = total + 1 WHERE id = $1").bind(row).execute(db).await?;
    }
    Ok(Handled::Applied)
}

/// A hash, because round-robin would have all batches lock rows in the same order. It is independent of
/// the Kafka key, which would confine each row to one lane.
fn row_of(id: &str) -> i64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(id.as_bytes());
    hasher.finish().cast_signed().rem_euclid(ROWS)
}

/// One statement reads both tables from the same snapshot, so the consumer may still be running.
async fn verified_sum(db: &mut PgConnection) -> Result<u32> {
    let sql = "SELECT sum(total), (SELECT count(*) FROM inbox_messages) FROM totals";
    let (sum, records): (i64, i64) = sqlx::query_as(sql).fetch_one(db).await?;
    if sum != records {
        return Err(Error::new(format!("{records} inbox records, but the sum is {sum}")));
    }
    Ok(u32::try_from(sum)?)
}
