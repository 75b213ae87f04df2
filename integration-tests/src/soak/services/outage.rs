//! A long broker outage must not spend relay attempts or cause busy-looping.

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::super::fleet::Fleet;
use super::super::servers::query_one;
use super::super::{Plan, Product};
use super::environment::Environment;
use super::verdict;

/// The relays may use at most one tenth of a CPU.
const IDLE: u32 = 10;

/// Kills the broker under both services, and restarts it.
pub async fn run(product: Product, downtime: Duration, program: PathBuf) {
    let plan = Plan { product, faults: downtime, messages: 0, seed: 0, program };
    let environment = Environment::open(&plan).await;
    let fleet = Fleet::start(&plan.program, environment.roles());
    environment.wait_for_answers(&fleet, 100).await;
    let broker = environment.topology.server();
    broker.kill().await;
    let (since, used) = (Instant::now(), fleet.used("relay").await);
    while since.elapsed() < downtime {
        sleep(Duration::from_secs(1)).await;
        fleet.check_running().await;
        let spent = format!(
            "SELECT count(*) FROM {}.outbox_events WHERE attempts > 0 OR outcome = 'failed'",
            environment.orders.schema()
        );
        let (spent,): (i64,) = query_one(&environment.orders, &spent).await.expect("PostgreSQL is up");
        assert!(spent == 0, "{spent} events spent an attempt during the outage");
    }
    let (took, used) = (since.elapsed(), fleet.used("relay").await - used);
    println!("outage: the broker of {}: {took:.1?}, the relays used {used:.1?} of CPU time", product.name());
    assert!(used < took / IDLE, "{used:?} of CPU time within {took:?}");
    broker.start_again().await;
    verdict::check(&environment, &fleet).await;
}
