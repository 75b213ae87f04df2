//! Relay processes that are killed at each step, or frozen past their leases and resumed, on PostgreSQL with RabbitMQ
//! and Kafka. A successor finishes their work, and an inbox consumer applies each event once.

use std::ops::Range;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::faults::{Fault, FaultyOutbox, Script, Seam, Side};
use aftercommit_conformance::trial::Trial;
use aftercommit_core::{BoxError, Broker, Destination, Message, Subscription};
use aftercommit_inbox::{Consumer, Handled, Running, handler_fn, metric};
use aftercommit_integration_tests::crash_process::{BATCH, LEASE, relay};
use aftercommit_integration_tests::database::{Database, effect};
use aftercommit_integration_tests::metrics::Metrics;
use aftercommit_integration_tests::processor::used_by;
use aftercommit_integration_tests::products::{self, Product};
use aftercommit_integration_tests::unique_suffix;
use aftercommit_integration_tests::until::{PATIENCE, until_true};
use aftercommit_outbox::Event;
use rustix::process::{Pid, Signal, WaitIdOptions, kill_process, waitid};
use sqlx::postgres::PgConnection;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{DEADLINE, TestResult, trial};

pub(crate) fn trials() -> Vec<Trial> {
    let crashes = [Product::RabbitMq, Product::Kafka].into_iter().flat_map(|product| {
        [
            on(product, "killed_at_any_step_nothing_is_lost", killed),
            on(product, "frozen_past_its_lease_a_relay_changes_nothing", frozen),
        ]
    });
    crashes
        .chain([on(Product::RabbitMq, "without_its_broker_a_relay_is_idle_and_no_event_pays", idle)])
        .collect()
}

fn on<F: Future<Output = TestResult> + Send + 'static>(
    product: Product,
    name: &str,
    run: fn(World) -> F,
) -> Trial {
    let body = move || async move {
        let world = World::new(product).await?;
        run(world).await
    };
    trial(name, DEADLINE, body).under(product.name())
}

/// Each relay dies holding its own batch, which no other can claim until the lease expires.
async fn killed(world: World) -> TestResult {
    const STEPS: [&str; 4] = ["claimed", "publishing", "published", "marked"];
    let ids: Vec<_> = (0..STEPS.len() * BATCH).map(|number| format!("evt-{number:02}")).collect();
    for ((step, batch), done) in STEPS.into_iter().zip(ids.chunks(BATCH)).zip(1..) {
        let events: Result<Vec<_>, _> = batch.iter().map(|id| world.event(id)).collect();
        world.database.append(&events?).await;
        let status = ends(world.start("killed", step)?).await;
        assert_eq!(status.signal(), Some(9), "{step}: expected SIGKILL, got {status}");
        world.database.has_events(done * BATCH, "claims = 1").await;
    }
    // Only the last relay marked its batch.
    world.database.has_events(BATCH, "status = 'published'").await;

    let consumer = world.consume().await?;
    world.leases_end().await;
    let successor = relay(world.database.inbox().outbox()).start(Arc::clone(&world.broker)).await?;
    world.database.has_events(ids.len(), "status = 'published'").await;
    successor.shut_down();
    successor.ended().await?;
    world.database.has_one_effect_each(&ids, PATIENCE).await;
    // Events that were published but not marked are published again with the same ids.
    let twice = || Metrics::read().count(&world.name, metric::MESSAGES, "duplicate") >= BATCH as u64;
    until_true("duplicates are detected", PATIENCE, twice).await;
    world.tear_down(consumer).await
}

/// One relay is frozen before publishing and one after. They resume and try to record their outcomes while a third
/// relay holds their events.
async fn frozen(world: World) -> TestResult {
    let (mut events, mut good) = (Vec::new(), Vec::new());
    for batch in 0..2 {
        for number in 1..BATCH {
            good.push(format!("evt-{batch}{number}"));
            events.push(world.event(&good[good.len() - 1])?);
        }
        // This event fails, so that the relays also try to record a failure.
        let unroutable = Message::new("{}").with_id(format!("astray-{batch}"));
        events.push(Event::new(Destination::new("aftercommit-missing"), unroutable)?);
    }
    world.database.append(&events).await;
    let mut zombies = Vec::new();
    for step in ["claimed", "published"] {
        let zombie = world.start("frozen", step)?;
        stops(&zombie).await;
        zombies.push(zombie);
    }
    world.leases_end().await;
    let script = Script::record().at(Seam::Complete, Side::Before, 0, Fault::Delay);
    let outbox = FaultyOutbox::new(world.database.inbox().outbox(), script.clone());
    let successor = relay(outbox).batch(events.len()).start(Arc::clone(&world.broker)).await?;
    timeout(PATIENCE, script.delayed()).await?;

    let before = world.rows().await?;
    for zombie in zombies {
        signal(&zombie, Signal::CONT);
        let status = ends(zombie).await;
        assert!(status.success(), "the resumed relay exited with {status}");
    }
    assert_eq!(world.rows().await?, before, "a relay changed rows after its lease expired");
    script.release();
    world.database.has_events(good.len(), "status = 'published'").await;
    world.database.has_events(2, "status = 'failed' AND attempts = 1").await;
    successor.shut_down();
    successor.ended().await?;
    let consumer = world.consume().await?;
    world.database.has_one_effect_each(&good, PATIENCE).await;
    world.tear_down(consumer).await
}

/// RabbitMQ only: Kafka clients connect to the advertised address and would bypass the proxy.
async fn idle(world: World) -> TestResult {
    const OUTAGE: Duration = Duration::from_secs(5);
    let events = |range: Range<usize>| -> Result<Vec<_>, BoxError> {
        range.map(|number| world.event(&format!("evt-{number:02}"))).collect()
    };
    let (proxy, url) = products::rabbitmq_by_proxy();
    let relay = world.start_by(&url, &[])?;
    world.database.append(&events(0..5)?).await;
    world.database.has_events(5, "status = 'published'").await;
    proxy.refuse();
    proxy.cut();
    world.database.append(&events(5..50)?).await;
    let id = relay.id().expect("a running relay");
    let (since, used) = (Instant::now(), used_by(id));
    sleep(OUTAGE).await;
    let (took, used) = (since.elapsed(), used_by(id) - used);
    assert!(used < took / 10, "{used:?} of CPU time within {took:?}");
    world.database.has_events(45, "status <> 'published' AND attempts = 0").await;
    proxy.accept()?;
    // This relay would fail an event after a single counted attempt.
    world.database.has_events(50, "status = 'published' AND attempts = 0").await;
    drop(relay);
    world.database.drop_schema().await;
    Ok(())
}

/// A private source and schema on the shared servers.
struct World {
    product: Product,
    name: String,
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    database: Database,
}

impl World {
    async fn new(product: Product) -> Result<Self, BoxError> {
        Metrics::install();
        let name = format!("mortal-{}", unique_suffix());
        let broker = products::connect(&product.url(&name))
            .await
            .map_err(|error| format!("{error}\nStart the broker with `cargo xtask services up`"))?;
        let subscription = Subscription::new(&name, &name)?;
        broker.declare(&subscription).await?;
        let database = Database::create(&xtask::services::postgres::url()?, "mortal").await;
        Ok(Self { product, name, broker, subscription, database })
    }

    fn event(&self, id: &str) -> Result<Event, BoxError> {
        let to = self.product.destination(&self.subscription);
        Ok(Event::new(to, Message::new("{}").with_id(id.to_owned()))?)
    }

    /// Spawns a relay process.
    fn start(&self, end: &str, step: &str) -> Result<Child, BoxError> {
        self.start_by(&self.product.url(&self.name), &[end, step])
    }

    fn start_by(&self, broker: &str, end: &[&str]) -> Result<Child, BoxError> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_crash_process"));
        command.args(["relay", &self.database.url(), self.database.schema(), broker]).args(end);
        Ok(command.stdin(Stdio::null()).kill_on_drop(true).spawn()?)
    }

    async fn leases_end(&self) {
        let passed = LEASE.as_secs() + 1;
        let sql =
            format!("UPDATE outbox_events SET locked_until = locked_until - interval '{passed} seconds'");
        self.database.run(&sql).await;
    }

    /// Every outbox row as text.
    async fn rows(&self) -> Result<Vec<String>, BoxError> {
        let sql = "SELECT event::text FROM outbox_events AS event ORDER BY position";
        Ok(sqlx::query_scalar(sql).fetch_all(&mut self.database.connect().await).await?)
    }

    async fn consume(&self) -> Result<Running, BoxError> {
        let handler = handler_fn(|db: &mut PgConnection, message: &Message| {
            Box::pin(async move {
                effect(db, &String::from_utf8_lossy(message.id.as_deref().unwrap_or_default()), "").await?;
                Ok(Handled::Applied)
            })
        });
        let consumer = Consumer::new(self.database.inbox(), handler);
        Ok(consumer.start(Arc::clone(&self.broker), self.subscription.clone()).await?)
    }

    async fn tear_down(&self, consumer: Running) -> TestResult {
        consumer.shut_down();
        consumer.ended().await?;
        self.database.drop_schema().await;
        Ok(())
    }
}

async fn ends(mut relay: Child) -> ExitStatus {
    timeout(PATIENCE, relay.wait()).await.expect("a timely exit").unwrap()
}

fn pid(relay: &Child) -> Pid {
    Pid::from_raw(i32::try_from(relay.id().expect("a running relay")).unwrap()).unwrap()
}

fn signal(relay: &Child, signal: Signal) {
    kill_process(pid(relay), signal).unwrap();
}

/// Waits until the relay has suspended itself.
async fn stops(relay: &Child) {
    let options =
        WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
    let stops = || {
        let status = waitid(rustix::process::WaitId::Pid(pid(relay)), options).unwrap();
        assert!(status.as_ref().is_none_or(|status| status.stopped()), "the relay exited: {status:?}");
        status.is_some()
    };
    until_true("the relay is frozen", PATIENCE, stops).await;
}
