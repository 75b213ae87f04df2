//! Queries among a million dead letters, against the same among a thousand. The search for a value reads every dead
//! letter of its cause, so it is compared with 100,000 and must grow about linearly.
//!
//! They are library calls on an open connection, after `VACUUM ANALYZE`. All tables return the same number of dead
//! letters; rare values occur only in the newest ten. The cell uses no broker, and is recorded under the first one.

use std::time::{Duration, Instant};

use aftercommit_core::FailureClass;
use aftercommit_inbox::dead_letters::{DeadLetterFilter, Query, StoredFailures};
use aftercommit_sql::PgInbox;
use sqlx::AssertSqlSafe;

use crate::app;
use crate::error::{Error, Result};
use crate::options::Options;
use crate::report::{Figure, Row, Unit};
use crate::rounds::compare;
use crate::target::Target;

const SIZES: [i32; 3] = [1_000_000, 100_000, 1_000];
/// The limit for work that reads every match, with ten times the dead letters.
pub(super) const LINEAR: f64 = 12.0;
const ROWS_PER_INSERT: i32 = 100_000;
/// A query is repeated for this long in each round.
const SAMPLE: Duration = Duration::from_millis(200);

/// Inserts rows $1 to $2 of $3, spread over ten days. The newest ten are rare in every column, so that a scan finds them last.
const FILL: &str = "\
    INSERT INTO inbox_failures (fingerprint, consumer_name, source, message_id, event_type, key_id, state, size, \
        last_failed_at, failure_class, cause, last_error, message_key, envelope, body) \
    SELECT n, 'billing', 'orders', 'evt-' || age, CASE WHEN age < 10 THEN 'rare' ELSE 'type-' || n % 5 END, md5(key), 'dead', 200, \
        now() - interval '10 days' * age / $3, CASE WHEN age < 10 THEN 'invariant' ELSE 'poison' END, \
        cause, replace(cause, '#', age::text), key::bytea, '{\"origin\":{\"destination\":\"orders\"}}', repeat('x', 200)::bytea \
    FROM generate_series($1, $2) AS n, LATERAL (SELECT $3 - n AS age) AS a, LATERAL (SELECT \
        CASE WHEN age < 10 THEN 'rare' ELSE 'key-' || n END AS key, \
        CASE WHEN age < 10 THEN 'quota # exceeded' WHEN age % 2 = 0 THEN 'order # not found' ELSE 'timed out after # ms' END AS cause) AS b";

/// Each query's name and title, its filter, and the number of dead letters that it returns.
fn queries() -> [(&'static str, &'static str, DeadLetterFilter, usize); 6] {
    [
        ("id", "`show` by id", DeadLetterFilter::new().message_id("evt-3"), 1),
        (
            "type",
            "page by type and age",
            DeadLetterFilter::new().event_type("type-1").newer_than(Duration::from_hours(7 * 24)),
            100,
        ),
        ("class", "page by rare class", DeadLetterFilter::new().class(FailureClass::Invariant), 10),
        ("key", "page by key", DeadLetterFilter::new().key("rare"), 10),
        ("error", "page by error text", DeadLetterFilter::new().error("quota"), 10),
        ("value", "page by one value in a frequent error", DeadLetterFilter::new().error("order 500 not"), 1),
    ]
}

pub(super) async fn many_dead_letters(target: &Target, options: &Options) -> Result<Vec<Row>> {
    let [large, tenth, small] = SIZES.map(|rows| format!("bench_search_{}_{rows}", std::process::id()));
    let stores = [
        app::store(target, &large, 1).await?,
        app::store(target, &tenth, 1).await?,
        app::store(target, &small, 1).await?,
    ];
    let rows = measure(&stores, options.rounds).await;
    sqlx::raw_sql(AssertSqlSafe(format!("DROP SCHEMA {large}, {tenth}, {small} CASCADE")))
        .execute(stores[0].pool())
        .await?;
    rows
}

async fn measure(stores: &[PgInbox; 3], rounds: usize) -> Result<Vec<Row>> {
    for (store, rows) in stores.iter().zip(SIZES) {
        fill(store, rows).await?;
    }
    let mut rows = Vec::new();
    for (name, title, filter, expected) in queries() {
        let query = Query::new(filter);
        let (baseline, limit) = if name == "value" { (1, LINEAR) } else { (2, 2.0) };
        let title = format!("{title}, {} dead letters ÷ {}", SIZES[0], SIZES[baseline]);
        let side = async |size: usize| time(&stores[size], &query, expected).await;
        let runs = compare(rounds, &title, Unit::Milliseconds, [0, baseline], side).await?;
        rows.push(Row::new(&title, Unit::Milliseconds, &runs, Some(limit), None).part(name));
    }
    Ok(rows)
}

pub(super) async fn fill(store: &PgInbox, rows: i32) -> Result<()> {
    for first in (0..rows).step_by(ROWS_PER_INSERT as usize) {
        let last = rows.min(first + ROWS_PER_INSERT);
        sqlx::query(FILL).bind(first + 1).bind(last).bind(rows).execute(store.pool()).await?;
        eprintln!("{last} of {rows} dead letters");
    }
    sqlx::raw_sql("VACUUM ANALYZE inbox_failures").execute(store.pool()).await?;
    Ok(())
}

/// The median duration in milliseconds.
async fn time(store: &PgInbox, query: &Query, expected: usize) -> Result<f64> {
    let (failures, end, mut samples) = (StoredFailures::new(store)?, Instant::now() + SAMPLE, Vec::new());
    while Instant::now() < end {
        let began = Instant::now();
        let found = match query.message_id {
            Some(_) => usize::from(failures.show(query).await?.is_some()),
            None => failures.list(query, None).await?.letters.len(),
        };
        samples.push(began.elapsed().as_secs_f64() * 1e3);
        if found != expected {
            return Err(Error::new(format!("{query:?} returned {found} dead letters instead of {expected}")));
        }
    }
    Ok(Figure::of(samples).median)
}
