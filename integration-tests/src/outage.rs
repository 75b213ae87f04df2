//! A database outage under load: consumption pauses, no attempt is spent, nothing busy-loops, and everything is applied
//! after recovery.
//!
//! It runs on every broker, for seconds in the tests and for two minutes in `cargo xtask soak --outage`.

pub mod consumer;
mod load;
mod process;
mod server;

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::Instant;

use crate::products::{self, Product};
use crate::until::TIMEOUT;
use consumer::{LANES, PREFETCH, Status};
use load::Load;
use process::Process;
use server::{Phase, Server};

use crate::unique_suffix;

/// CPU use is checked only for outages of at least this length, where other load averages out.
const LONG: Duration = Duration::from_secs(60);

/// The parameters of an outage test.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The broker to consume from, on its shared server.
    pub product: Product,
    /// The minimum length of the outage. It also lasts until all checks are done.
    pub downtime: Duration,
    /// The program whose `outage-consumer` mode is the consumer process.
    pub program: PathBuf,
}

/// Runs an outage test.
pub async fn run(plan: Plan) {
    let name = format!("outage-{}", unique_suffix());
    let (url, subscription) = (plan.product.url(&name), consumer::subscription(&name));
    let broker = products::connect(&url)
        .await
        .unwrap_or_else(|error| panic!("{error}\nStart the broker with `cargo xtask services up`"));
    broker.declare(&subscription).await.expect("a new source");
    let publisher = broker.publisher().await.expect("a publisher");
    let load = Load::new(publisher, plan.product.destination(&subscription));
    let server = Server::start().await;
    let mut consumer = Process::start(&plan.program, [&server.url(), server.db.schema(), &url, &name]);

    let outage = async {
        run_phases(&plan, &load, &server, &mut consumer).await;
        load.stop();
    };
    tokio::join!(load.publish(), outage);
    server.db.expect_one_effect_each(&load.ids(), TIMEOUT).await;
    server.db.assert_no_failed_attempts().await;
    consumer.status().await;
    // Checks that the same process ran throughout.
    consumer.stop().await;
}

async fn run_phases(plan: &Plan, load: &Load, server: &Server, consumer: &mut Process) {
    consumer.until("messages are applied", |now| now.handler_calls > 0 && now.not_ready.is_empty()).await;
    server.kill().await;
    let (since, connection_attempts, killed) =
        (Instant::now(), server.connection_attempts(), consumer.status().await);
    let paused = consumer.until("consumption pauses", Status::is_paused).await;
    for phase in Phase::ALL {
        server.enter(phase).await;
        let end = Instant::now() + plan.downtime / 3;
        let (published, tried) = (load.published(), server.connection_attempts());
        let is_seen = || {
            let is_tried = !phase.counts_attempts() || server.connection_attempts() >= tried + 3;
            Instant::now() >= end && load.published() >= published + 50 && is_tried
        };
        let deadline = Instant::now() + plan.downtime + TIMEOUT;
        while !is_seen() {
            assert!(Instant::now() < deadline, "{phase:?}: publishing or reconnecting has stopped");
            let now = consumer.status().await;
            assert!(now.is_paused(), "{phase:?}: the consumer reports the database as available: {now:?}");
            // A lane may have been between its claim and its handler.
            assert!(
                now.handler_calls <= killed.handler_calls + LANES,
                "{phase:?}: handlers ran: {killed:?}, {now:?}"
            );
            // Prefetched deliveries are lost when the broker connection ends, which may happen twice on a busy machine.
            // A consumer that kept releasing them for redelivery would exceed this bound.
            let finished = now.finished - paused.finished;
            assert!(
                finished <= 3 * u64::from(PREFETCH),
                "{phase:?}: deliveries are being redelivered in a loop: {paused:?}, {now:?}"
            );
        }
    }
    let (took, connection_attempts, last) =
        (since.elapsed(), server.connection_attempts() - connection_attempts, consumer.status().await);
    server.recover().await;
    let used = last.cpu - killed.cpu;
    println!(
        "outage: {}: {took:.1?}, {} published, {connection_attempts} connection attempts, {used:.1?} of CPU time",
        plan.product.name(),
        load.published()
    );
    // Per lane, ten attempts while the backoff grows and then at most one in 2.5 s, doubled for margin.
    let limit = LANES * (20 + took.as_secs());
    assert!(
        connection_attempts <= limit,
        "{connection_attempts} connection attempts within {took:?}; the limit is {limit}"
    );
    assert!(took < LONG || used < took / 10, "{used:?} of CPU time within {took:?}");
    consumer.until("the consumer is ready again", |now| now.not_ready.is_empty()).await;
}
