//! A relay after a million events beside an open snapshot, against one on a new table without a snapshot.
//!
//! The million belong to 100 aggregates. Three statements insert, claim and mark them, which leaves the row versions that a relay
//! would. Each run then publishes 100,000 more: plain ones, or the next of those aggregates. The clock runs from the first
//! publish to the last confirmation, and the aggregates' order is verified at the broker.

use super::backlog::verify;
use crate::app;
use crate::error::Result;
use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::metered::Mode;
use crate::options::Options;
use crate::payload::body;
use crate::relay::{Aggregates, Load, Outbox, Side, Variant};
use crate::report::Row;
use crate::rounds::compare_rates;
use crate::snapshot::{SCHEMA, Snapshot};
use crate::target::Target;

const AGGREGATES: u32 = 100;

const CLAIM: &str = "UPDATE outbox_events SET status = 'processing', claim_token = 'relay/1', locked_until = now(), claims = 1";

const MARK: &str = "UPDATE outbox_events SET status = 'published', published_at = now(), claim_token = NULL, locked_until = NULL";

pub(super) async fn beside_snapshot(target: &Target, options: &Options) -> Result<Vec<Row>> {
    let snapshot = Snapshot::open(target).await?;
    let load = Load { events: options.events.next_multiple_of(AGGREGATES), ..Load::of(options) };
    let earlier = load.events.saturating_mul(10);
    // An aggregate's events are indexed by destination, so the sequenced runs beside the snapshot share a queue.
    let shared = Fixture::open(&snapshot.target).await?;
    let destination = app::destination(&shared).name;
    shared.declare().await?;
    let insert = format!(
        "INSERT INTO outbox_events (event_id, destination, payload, aggregate_id, sequence, next_attempt_at) \
         SELECT lpad(n::text, 36, '0'), '{destination}', repeat('x', {})::bytea, 'order-' || n % {AGGREGATES}, 1 + n / {AGGREGATES}, \
         now() - interval '1 day' + n * interval '1 ms' FROM generate_series(0, {earlier} - 1) AS n",
        body().len()
    );
    snapshot.age(&[&insert, CLAIM, MARK]).await?;
    let title = |events| format!("{events} after {earlier} beside an open snapshot ÷ without one");
    let [plain, sequenced] = ["plain events", "sequenced events"].map(title);

    let sides = [(&snapshot.target, Variant::Beside(SCHEMA)), (target, Variant::Relays(1))];
    let rate = async |(target, variant)| Ok(Side { variant, load }.run(target).await?.rate);
    let plain_rates = compare_rates(options.rounds, &plain, sides, rate).await?;

    let rate = async |is_held| {
        let mut fixture = Fixture::open(target).await?;
        fixture.declare().await?;
        fixture.settle_database().await?;
        let rate = if is_held {
            drain(&shared, SCHEMA, load).await?
        } else {
            let rate = drain(&fixture, &fixture.name, load).await?;
            verify_after(&fixture, &fixture.name, 0).await.map(|()| rate)?
        };
        fixture.close().await.map(|()| rate)
    };
    let sequenced_rates = compare_rates(options.rounds, &sequenced, [true, false], rate).await?;
    verify_after(&shared, SCHEMA, earlier / AGGREGATES).await?;
    shared.close().await?;
    snapshot.close().await?;
    let rows = [("plain", plain, plain_rates), ("sequenced", sequenced, sequenced_rates)];
    Ok(rows.map(|(part, title, rates)| Row::of_rates(&title, &rates, Some(0.5), Some(0.9)).part(part)).into())
}

/// Appends and publishes sequenced events, and returns their rate.
async fn drain(fixture: &Fixture, schema: &str, load: Load) -> Result<f64> {
    let mut outbox = Outbox::open(&fixture.target, schema).await?;
    outbox.append_sequenced(load.events, Aggregates::Interleaved(AGGREGATES), fixture).await?;
    outbox.analyse().await?;
    let meter = Meter::new(load.events);
    let relay = load.start(fixture, schema, Mode::Publish, &meter).await?;
    let rate = meter.rate().await;
    // If the relay has failed, its error says more than the stall.
    relay.until(async {}).await?;
    rate
}

async fn verify_after(fixture: &Fixture, schema: &str, sequence: u32) -> Result<()> {
    let outbox = Outbox::open(&fixture.target, schema).await?;
    verify(fixture, &outbox.published_sequences(sequence.into()).await?).await
}
