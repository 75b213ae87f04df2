//! The cells of `aftercommit consume`. It runs as a process, timed by the rows that it writes.
//!
//! - `config`: `consume` and a Rust consumer with a typed handler each insert three fields of 18,000 JSON orders. Both have
//!   the settings of a bare consumer. `consume` also has `key = "/id"`, without which it would use one lane and the Rust consumer four.
//! - `ordered`: `consume` has `max_batch = 500` and no key, so it handles 18,000 orders on one connection, 2 ms away. The
//!   baseline is that of `remote`. Each order must have one row, in publishing order. Pulsar uses a failover subscription.
//!   A NORMAL topic on RocketMQ has no order, so there `consume` is limited to one lane and only the rows are verified.
//! - `ordered-mysql`: the same with both sides on MySQL, where the id is the primary key.

mod orders;

use aftercommit_core::{Message, Outgoing};

use super::throughput::remote_plain;
use crate::child::{ChildConsumer, Work};
use crate::error::Result;
use crate::fixture::Fixture;
use crate::options::Options;
use crate::process::wait_until_idle;
use crate::progress::check_order;
use crate::report::Row;
use crate::rounds::compare_rates;
use crate::target::{Product, Target};
use crate::{app, payload};
pub(super) use orders::Orders;

#[derive(Clone, Copy)]
enum Side {
    /// `aftercommit consume` with these lines in its config file.
    Config {
        settings: &'static str,
        checks_order: bool,
    },
    Rust,
}

/// Against the same consumer in Rust.
pub(super) async fn against_rust(target: &Target, options: &Options) -> Result<Row> {
    let title = "`aftercommit consume` ÷ the Rust consumer";
    let sides = [Side::Config { settings: r#"key = "/id""#, checks_order: false }, Side::Rust];
    let side = async |side| rate(target, side, options.messages * 3).await;
    Ok(Row::of_rates(title, &compare_rates(options.rounds, title, sides, side).await?, Some(0.8), None))
}

/// Batches in order on one connection, against plain on 16, with a remote database.
pub(super) async fn ordered(target: &Target, options: &Options) -> Result<Row> {
    let title = "`aftercommit consume` in order, `max_batch = 500` ÷ plain at 16, 2 ms away";
    // A shared subscription has no order.
    let target = target.with_query(Product::Pulsar, "subscription_type=failover").remote().await?;
    let consume = if target.product == Product::RocketMq {
        // A NORMAL topic has no order, and each of its queues could use a lane.
        Side::Config { settings: "max_batch = 500\nlanes = 1\nordered_keyless = true", checks_order: false }
    } else {
        Side::Config { settings: "max_batch = 500", checks_order: true }
    };
    let plain = remote_plain(options)?;
    let side = async |side| match side {
        Some(consume) => rate(&target, consume, options.messages * 3).await,
        None => Ok(plain.run(&target).await?.rate),
    };
    let rates = compare_rates(options.rounds, title, [Some(consume), None], side).await?;
    Ok(Row::of_rates(title, &rates, Some(3.0), Some(20.0)).measured_on(&target))
}

async fn rate(target: &Target, side: Side, messages: u32) -> Result<f64> {
    let mut fixture = Fixture::open(target).await?;
    let mut orders = Orders::create(&fixture).await?;
    app::declare(&fixture).await?;
    fill(&fixture, messages).await?;
    fixture.settle_database().await?;
    wait_until_idle().await?;
    let mut consumer = match side {
        Side::Config { settings, .. } => {
            let config = format!(
                r#"{settings}
                failures = "broker"
                prune = false
                [on."*"]
                sql = "INSERT INTO {}.orders (id, sku, qty) VALUES (:id, :sku, :qty)"
                params = {{ id.text = "/id", sku.text = "/sku", qty.integer = "/qty" }}"#,
                fixture.name
            );
            ChildConsumer::spawn_cli(&fixture, &config)?
        }
        Side::Rust => ChildConsumer::spawn(&fixture, Work::Order)?,
    };
    orders.until_written(messages, &mut consumer).await?;
    consumer.shut_down()?;
    let (ids, seconds) = orders.finish(messages).await?;
    if matches!(side, Side::Config { checks_order: true, .. }) {
        check_order(ids.iter().map(|id| (&fixture.name, payload::number(id).map_or(-1, i64::from))))?;
    }
    fixture.close().await?;
    Ok(f64::from(messages) / seconds)
}

async fn fill(fixture: &Fixture, messages: u32) -> Result<()> {
    let order = |number: u32| {
        let id = payload::id(number);
        let body = serde_json::json!({ "id": id, "sku": format!("sku-{}", number % 100), "qty": 1, "note": "x".repeat(130) });
        Outgoing::new(app::destination(fixture), Message::new(body.to_string()).with_id(id))
    };
    app::publish_all(fixture, (0..messages).map(order)).await
}
