//! Stored retries after a million beside an open snapshot, against those in a new table without a snapshot.
//!
//! The million are inserted and deleted with SQL, as are two versions of a key row for each lease. A lease covers one message
//! without a key, or four of one key. Each run then stores three times `--messages` due messages and starts a consumer. The
//! clock runs from the first handler's start to the last one's write. `--messages` also scales the million.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use aftercommit_core::{MessageId, Subscription};
use aftercommit_inbox::driver::failures::{Record, Scope};
use aftercommit_inbox::{Consumer, InboxStore as _, handler_fn};

use super::throughput::shape;
use crate::error::Result;
use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::options::Options;
use crate::report::Row;
use crate::rounds::compare_rates;
use crate::snapshot::{SCHEMA, Snapshot};
use crate::target::Target;
use crate::{app, payload};

const LANES: usize = 16;

/// With 0 `keys`, messages have none.
pub(super) async fn beside_snapshot(target: &Target, options: &Options, keys: u32) -> Result<Row> {
    let (snapshot, earlier) = (Snapshot::open(target).await?, u64::from(options.messages) * 500 / 3);
    // Rows are indexed by source, so the runs beside the snapshot share a queue.
    let mut shared = Fixture::open(&snapshot.target).await?;
    app::declare(&shared).await?;
    age(&snapshot, &Scope::of(&subscription(&shared, options)?), earlier, keys).await?;
    let of_keys = if keys == 0 { String::new() } else { format!(" of {keys} keys") };
    let title = format!("stored retries{of_keys} after {earlier} beside an open snapshot ÷ without one");
    let (messages, handled) = (options.messages * 3, AtomicU32::new(0));
    let rate = async |is_held| {
        let mut fixture = Fixture::open(target).await?;
        app::declare(&fixture).await?;
        fixture.settle_database().await?;
        let rate = if is_held {
            let first = handled.fetch_add(messages, Ordering::Relaxed);
            drain(&shared, SCHEMA, options, first..first + messages, keys).await?
        } else {
            let rate = drain(&fixture, &fixture.name, options, 0..messages, keys).await?;
            fixture.verify_effects(messages).await.map(|_| rate)?
        };
        fixture.close().await.map(|()| rate)
    };
    let rates = compare_rates(options.rounds, &title, [true, false], rate).await?;
    shared.verify_effects(handled.into_inner()).await?;
    shared.close().await?;
    snapshot.close().await?;
    Ok(Row::of_rates(&title, &rates, Some(0.5), Some(0.9)))
}

fn subscription(fixture: &Fixture, options: &Options) -> Result<Subscription> {
    let prefetch = shape(options, LANES, 1)?.prefetch;
    Ok(app::subscription(&fixture.name)?.with_prefetch(prefetch)?.failures_in_database())
}

async fn age(snapshot: &Snapshot, scope: &Scope, rows: u64, keys: u32) -> Result<()> {
    // Spread like hashes, but ascending, which is faster to insert.
    let unique = format!("rpad(lpad(to_hex(n * (4294967295 / {rows})), 8, '0'), 32, '0')");
    let (key, leases) = if keys == 0 {
        (unique.clone(), rows)
    } else {
        let ids =
            String::from_iter((0..keys).map(|key| scope.key_id(format!("key-{key}").as_bytes()).to_string()));
        (format!("encode(substr(decode('{ids}', 'hex'), 1 + n % {keys} * 16, 16), 'hex')"), rows / 4)
    };
    let values = format!(
        "{key}, '{}', '{}', now() - interval '1 day' + n * interval '1 ms'",
        scope.consumer, scope.source
    );
    let messages = format!(
        "INSERT INTO inbox_failures (key_id, consumer_name, source, due_at, fingerprint, message_id, state, size, envelope, body) \
         SELECT {values}, {unique}, {unique}, 'retrying', 0, '', repeat('x', {})::bytea FROM generate_series(1, {rows}) AS n",
        payload::body().len()
    );
    let key_rows = format!(
        "ALTER TABLE inbox_failure_keys DROP CONSTRAINT inbox_failure_keys_pkey; \
         INSERT INTO inbox_failure_keys (key_id, consumer_name, source, due_at, first_id) \
         SELECT {values}, generate_series(1, 2) FROM generate_series(1, {leases}) AS n"
    );
    let delete = "DELETE FROM inbox_failures; DELETE FROM inbox_failure_keys";
    // A new index includes the versions that a snapshot keeps.
    let index = "ALTER TABLE inbox_failure_keys ADD PRIMARY KEY (key_id)";
    snapshot.age(&[&messages, &key_rows, delete, index, "VACUUM inbox_failures"]).await
}

/// Stores and handles these messages, and returns their rate.
async fn drain(
    fixture: &Fixture,
    schema: &str,
    options: &Options,
    numbers: Range<u32>,
    keys: u32,
) -> Result<f64> {
    let store = app::store_for(&fixture.target, schema, &fixture.name, LANES).await?;
    let table = store.failure_store();
    let subscription = subscription(fixture, options)?;
    let scope = Scope::of(&subscription);
    let mut records = Vec::from_iter(numbers.clone().map(|number| {
        let mut message = payload::message(number);
        message.key = payload::key(number, keys).map(Into::into);
        Record::new(&scope, Arc::new(message), MessageId::new(payload::id(number)).ok())
    }));
    // Fewer keys in a transaction make storing faster.
    records.sort_by_key(|record| record.ordering_key.clone());
    for records in records.chunks(500) {
        table.enqueue(&scope, records).await?;
    }
    let meter = Meter::new(numbers.end - numbers.start);
    let handled = Arc::clone(&meter);
    let handler = handler_fn(move |db, message| {
        let meter = Arc::clone(&handled);
        meter.received();
        Box::pin(async move { app::apply(db, message).await.inspect(|_| meter.confirmed(0)) })
    });
    let consumer =
        app::subscribe(fixture, Consumer::new(store, handler).lanes(LANES), subscription, &meter).await?;
    let rate = meter.rate().await;
    // If the consumer has failed, its error says more than the stall.
    consumer.until(async {}).await?;
    rate
}
