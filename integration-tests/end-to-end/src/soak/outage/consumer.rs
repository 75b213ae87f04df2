//! The consumer process and its status report.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Message, RetryPolicy, Subscription};
use aftercommit_inbox::{Consumer, ConsumerError, Handled, Handler, Health, handler_fn, metric};
use aftercommit_sql::PgInbox;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use sqlx::postgres::PgConnection;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::database::{Database, effect};
use crate::driver::process;
use crate::metrics::Metrics;
use crate::products;

pub(crate) const MODE: &str = "outage-consumer";
pub(super) const LANES: u64 = 4;
pub(super) const PREFETCH: u16 = 100;

/// The subscription to a source, for a consumer of the same name. A single failed attempt dead-letters a message.
pub(super) fn subscription(name: &str) -> Subscription {
    let subscription = Subscription::new(name, name).expect("valid names").failures_at_broker();
    let retry = RetryPolicy::new([]).expect("a valid policy");
    subscription.with_retry(retry).with_prefetch(PREFETCH).expect("non-zero")
}

/// The consumer's state, and its counts since it started.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Status {
    /// Handlers that were called.
    pub(super) handler_calls: u64,
    /// Deliveries that were settled or lost.
    pub(super) finished: u64,
    /// Messages that were retried or dead-lettered.
    pub(super) failed: u64,
    /// The parts that keep it from being ready.
    pub(super) not_ready: Vec<String>,
    pub(super) alive: bool,
    /// The process's CPU time.
    pub(super) cpu: Duration,
}

impl Status {
    pub(super) fn is_paused(&self) -> bool {
        self.not_ready.iter().any(|part| part == "database")
    }
}

/// Consumes until SIGTERM, and responds to each input line with its status as JSON. The arguments are
/// `DATABASE-URL SCHEMA BROKER-URL NAME`.
pub(crate) async fn main(args: &[String]) -> ExitCode {
    let [database, schema, url, name] = args else { panic!("expected 4 arguments: {args:?}") };
    Metrics::install();
    let start = || async {
        let handler_calls = Arc::new(AtomicU64::new(0));
        let lanes = usize::try_from(LANES).expect("a small count");
        let inbox = Database::existing(database, schema).inbox();
        let consumer =
            bare(Consumer::new(inbox, handler(Arc::clone(&handler_calls)))).lanes(lanes).max_batch(20);
        let running = consumer.start(products::connect(url).await?, subscription(name)).await?;
        let (name, health) = (name.clone(), running.health());
        tokio::spawn(async move {
            let mut lines = BufReader::new(tokio::io::stdin()).lines();
            while let Ok(Some(_)) = lines.next_line().await {
                let status = status(&name, &handler_calls, &health);
                println!("{}", serde_json::to_string(&status).expect("valid JSON"));
            }
        });
        Ok(running)
    };
    process::run(start, |_: &ConsumerError| false, |running, end| running.until(end)).await
}

fn handler(handler_calls: Arc<AtomicU64>) -> impl Handler<PgInbox> {
    handler_fn(move |db: &mut PgConnection, message: &Message| {
        handler_calls.fetch_add(1, Ordering::SeqCst);
        Box::pin(async move {
            effect(db, std::str::from_utf8(message.id.as_deref().unwrap_or_default())?, "").await?;
            Ok(Handled::Applied)
        })
    })
}

fn status(name: &str, handler_calls: &AtomicU64, health: &Health) -> Status {
    let metrics = Metrics::read();
    let count = |metric, label| metrics.count(name, metric, label);
    Status {
        handler_calls: handler_calls.load(Ordering::SeqCst),
        finished: count(metric::SETTLED, "") + count(metric::LOST, ""),
        failed: count(metric::MESSAGES, "retried") + count(metric::MESSAGES, "parked"),
        not_ready: health.not_ready().into_iter().map(|issue| issue.part.to_owned()).collect(),
        alive: health.is_alive(),
        cpu: clock_gettime(ClockId::ProcessCPUTime).try_into().expect("not negative"),
    }
}
