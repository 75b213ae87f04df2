//! `aftercommit consume` against the same consumer in Rust. Each is a process, timed by the rows that it writes.

use std::io::Write as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use aftercommit_core::{Message, Outgoing};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rustix::process::{Pid, Signal, kill_process};
use sqlx::{Connection as _, PgConnection};
use tempfile::NamedTempFile;

use crate::child::{ChildConsumer, Work};
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::options::Options;
use crate::plain::{CONSUMER, group};
use crate::process::wait_until_idle;
use crate::report::Row;
use crate::rounds::{STALLED, in_turn};
use crate::target::{Product, Target};
use crate::{ours, payload};

const TITLE: &str = "`aftercommit consume` ÷ the Rust consumer";
const TABLE: &str = "CREATE TABLE orders (id text NOT NULL, sku text NOT NULL, qty bigint NOT NULL, \
    at timestamptz NOT NULL DEFAULT clock_timestamp())";
const RESULT: &str =
    "SELECT count(*), count(DISTINCT id), extract(epoch FROM max(at) - min(at))::float8 FROM orders";

#[derive(Clone, Copy)]
enum Side {
    Config,
    Rust,
}

pub(super) async fn against_rust(target: &Target, options: &Options) -> Result<Row> {
    let mut rates = Vec::new();
    for round in 1..=options.rounds {
        let pair = in_turn(round, [Side::Config, Side::Rust], async |side| {
            rate(target, side, options.messages * 3).await
        })
        .await?;
        eprintln!("{TITLE}: round {round} of {}: {:.0}/s ÷ {:.0}/s", options.rounds, pair[0], pair[1]);
        rates.push(pair);
    }
    Ok(Row::of_rates(TITLE, &rates, Some(0.8), None))
}

async fn rate(target: &Target, side: Side, messages: u32) -> Result<f64> {
    let mut fixture = Fixture::open(target).await?;
    let mut database = PgConnection::connect_with(&fixture.postgres()).await?;
    sqlx::raw_sql(TABLE).execute(&mut database).await?;
    let dead_letters = ours::declare(&fixture).await?;
    fill(&fixture, messages).await?;
    fixture.settle_database().await?;
    wait_until_idle().await?;
    match side {
        Side::Config => {
            let mut program = Program::spawn(&fixture)?;
            until_written(&mut database, messages, || program.check_running()).await?;
            program.shut_down()?;
        }
        Side::Rust => {
            let mut child = ChildConsumer::spawn(&fixture, Work::Order)?;
            until_written(&mut database, messages, || child.check_running()).await?;
            child.shut_down()?;
        }
    }
    let (rows, ids, seconds): (i64, i64, f64) = sqlx::query_as(RESULT).fetch_one(&mut database).await?;
    if rows != i64::from(messages) || ids != rows {
        return Err(Error::new(format!(
            "expected {messages} orders, found {rows} rows with {ids} distinct ids"
        )));
    }
    fixture.close(Some(dead_letters)).await?;
    Ok(f64::from(messages) / seconds)
}

async fn fill(fixture: &Fixture, messages: u32) -> Result<()> {
    let publisher = ours::broker(&fixture.target, &fixture.name).await?.publisher().await?;
    let to = match fixture.target.product {
        Product::RabbitMq => aftercommit_core::Destination::new("").with_routing_key(&fixture.name),
        Product::Kafka | Product::Pulsar | Product::RocketMq => {
            aftercommit_core::Destination::new(&fixture.name)
        }
    };
    let publish = |number: u32| {
        let id = payload::id(number);
        let body = serde_json::json!({ "id": id, "sku": format!("sku-{}", number % 100), "qty": 1, "note": "x".repeat(130) });
        publisher.publish(Outgoing::new(to.clone(), Message::new(body.to_string()).with_id(id)))
    };
    Ok(stream::iter(0..messages).map(publish).buffer_unordered(200).try_for_each(async |_| Ok(())).await?)
}

async fn until_written(
    database: &mut PgConnection,
    messages: u32,
    mut check_running: impl FnMut() -> Result<()>,
) -> Result<()> {
    let started = Instant::now();
    loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let rows: i64 = sqlx::query_scalar("SELECT count(*) FROM orders").fetch_one(&mut *database).await?;
        if rows >= i64::from(messages) {
            return Ok(());
        }
        check_running()?;
        if started.elapsed() > STALLED {
            return Err(Error::new(format!("stalled with {rows} orders written")));
        }
    }
}

/// A running `aftercommit consume`. Dropping it kills the process.
struct Program {
    child: Child,
    _config: NamedTempFile,
}

impl Program {
    fn spawn(Fixture { target, name, .. }: &Fixture) -> Result<Self> {
        let mut config = NamedTempFile::new()?;
        write!(
            config,
            r#"consumer = "{CONSUMER}"
            source = "{name}"
            database = "${{AFTERCOMMIT_POSTGRES_URL}}"
            key = "/id"
            retry = ["1s", "1s", "1s"]
            [on."*"]
            sql = "INSERT INTO {name}.orders (id, sku, qty) VALUES (:id, :sku, :qty)"
            params = {{ id.text = "/id", sku.text = "/sku", qty.integer = "/qty" }}"#
        )?;
        let broker = match target.product {
            Product::Kafka => format!("{}?{}&group={}", target.url, target.kafka_query, group(name)),
            Product::RabbitMq | Product::Pulsar | Product::RocketMq => target.url.clone(),
        };
        // `cargo xtask bench` builds it next to this program.
        let mut command = Command::new(std::env::current_exe()?.with_file_name("aftercommit"));
        command
            .args(["consume", "--schema", name, "--config"])
            .arg(config.path())
            .env("AFTERCOMMIT_BROKER_URL", broker);
        Ok(Self { child: command.stdin(Stdio::null()).spawn()?, _config: config })
    }

    fn check_running(&mut self) -> Result<()> {
        let ended = self.child.try_wait()?;
        ended
            .map_or(Ok(()), |status| Err(Error::new(format!("`aftercommit consume` ended early ({status})"))))
    }

    fn shut_down(mut self) -> Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        let status = tokio::task::block_in_place(|| self.child.wait())?;
        if status.success() {
            Ok(())
        } else {
            Err(Error::new(format!("`aftercommit consume` failed ({status})")))
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // These fail only if the process no longer exists.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
