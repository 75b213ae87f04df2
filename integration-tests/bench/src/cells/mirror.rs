//! A mirror with default settings and a remote database, against the baseline of `remote`.
//!
//! It applies 18,000 change events from one queue or partition, and so on one connection. They have Debezium's envelope with
//! a schema, and three columns. After the first thousand, every second event updates a row that an earlier batch has inserted.
//! The clock runs from the first insert to the last, so one full batch is not counted.

use aftercommit_core::{Message, Outgoing};
use serde_json::json;

use super::config::Orders;
use super::throughput::remote_plain;
use crate::child::ChildConsumer;
use crate::error::Result;
use crate::fixture::Fixture;
use crate::options::Options;
use crate::process::wait_until_idle;
use crate::report::Row;
use crate::rounds::compare_rates;
use crate::target::Target;
use crate::{app, payload};

const TITLE: &str = "a mirror ÷ plain at 16, 2 ms away";
/// The mirror's default.
const BATCH: u32 = 500;

pub(super) async fn against_plain(target: &Target, options: &Options) -> Result<Row> {
    let (target, plain) = (target.remote().await?, remote_plain(options)?);
    let side = async |is_mirror| {
        if is_mirror { rate(&target, options.messages * 3).await } else { Ok(plain.run(&target).await?.rate) }
    };
    let rates = compare_rates(options.rounds, TITLE, [true, false], side).await?;
    Ok(Row::of_rates(TITLE, &rates, Some(3.0), Some(10.0)).measured_on(&target))
}

async fn rate(target: &Target, events: u32) -> Result<f64> {
    let fixture = Fixture::open(target).await?;
    let (mut orders, name) = (Orders::create(&fixture).await?, &fixture.name);
    app::broker(target, name)
        .await?
        .declare(&app::subscription(name)?.failures_in_database().ordered())
        .await?;
    let outgoing = |number| Outgoing::new(app::destination(&fixture), event(number));
    app::publish_all(&fixture, (0..events).map(outgoing)).await?;
    wait_until_idle().await?;
    let mut program = ChildConsumer::spawn_cli(&fixture, &format!("mirror = '{name}.orders'"))?;
    orders.until_written(events, &mut program).await?;
    program.shut_down()?;
    let inserts = (0..events).filter(|number| updated_by(*number).is_none()).count();
    let (_, seconds) = orders.finish(u32::try_from(inserts)?).await?;
    fixture.close().await?;
    Ok(f64::from(events.saturating_sub(BATCH)) / seconds)
}

/// The row that an event updates; `None` if it inserts one.
fn updated_by(number: u32) -> Option<u32> {
    number.checked_sub(1001).filter(|row| row.is_multiple_of(2))
}

fn event(number: u32) -> Message {
    let (op, row, qty) = updated_by(number).map_or(("c", number, 1), |row| ("u", row, 2));
    let field = |name, kind| json!({ "type": kind, "optional": false, "field": name });
    let columns = [field("id", "string"), field("sku", "string"), field("qty", "int64")];
    let image = |name| json!({ "type": "struct", "fields": columns, "optional": true, "field": name });
    let source = [field("connector", "string"), field("table", "string"), field("lsn", "int64")];
    let source = json!({ "type": "struct", "fields": source, "field": "source" });
    let (id, fields) = (payload::id(row), [image("before"), image("after"), source, field("op", "string")]);
    let schema = json!({ "type": "struct", "fields": fields, "name": "shop.public.orders.Envelope" });
    let change = json!({
        "before": null,
        "after": { "id": id, "sku": format!("sku-{}", number % 100), "qty": qty },
        "source": { "connector": "postgresql", "table": "orders", "lsn": number },
        "op": op,
    });
    // The schema comes first, as Kafka Connect writes it.
    let body = format!(r#"{{"schema":{schema},"payload":{change}}}"#);
    Message::new(body).with_id(payload::id(number)).with_key(json!({ "id": id }).to_string())
}
