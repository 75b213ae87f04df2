//! Relay processes that are killed at each step, or frozen past their leases and resumed, on PostgreSQL with RabbitMQ
//! and Kafka. A successor finishes their work, and an inbox consumer applies each event once.

use std::ops::Range;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::faults::{Fault, FaultyOutbox, Script, Seam, Side};
use aftercommit_conformance::trial::Trial;
use aftercommit_core::{BoxError, Broker, Destination, Message, Subscription};
use aftercommit_end_to_end::cpu::cpu_time;
use aftercommit_end_to_end::crash_process::{BATCH, LEASE, relay};
use aftercommit_end_to_end::database::{Database, effect};
use aftercommit_end_to_end::metrics::Metrics;
use aftercommit_end_to_end::products::{self, Product};
use aftercommit_end_to_end::unique_suffix;
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::{Consumer, Handled, Running, handler_fn, metric};
use aftercommit_outbox::Event;
use rustix::process::{Pid, Signal, WaitIdOptions, kill_process, waitid};
use sqlx::postgres::PgConnection;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{DEADLINE, TestResult, trial};

pub(crate) fn trials() -> Vec<Trial> {
    let crashes = [Product::RabbitMq, Product::Kafka].into_iter().flat_map(|product| {
        [
            on(product, "kill_at_any_step_loses_no_event", killed),
            on(product, "relay_frozen_past_its_lease_changes_nothing", frozen),
        ]
    });
    crashes
        .chain([on(Product::RabbitMq, "broker_outage_leaves_the_relay_idle_and_costs_no_attempt", idle)])
        .collect()
}

fn on<F: Future<Output = TestResult> + Send + 'static>(
    product: Product,
    name: &str,
    run: fn(Fixture) -> F,
) -> Trial {
    let body = move || async move {
        let fixture = Fixture::new(product).await?;
        run(fixture).await
    };
    trial(name, DEADLINE, body).under(product.name())
}

/// Each relay dies holding its own batch, which no other can claim until the lease expires.
async fn killed(fixture: Fixture) -> TestResult {
    const STEPS: [&str; 4] = ["claimed", "publishing", "published", "marked"];
    let ids: Vec<_> = (0..STEPS.len() * BATCH).map(|number| format!("evt-{number:02}")).collect();
    for ((step, batch), done) in STEPS.into_iter().zip(ids.chunks(BATCH)).zip(1..) {
        let events: Result<Vec<_>, _> = batch.iter().map(|id| fixture.event(id)).collect();
        fixture.database.append(&events?).await;
        let status = wait_for_exit(fixture.start("killed", step)?).await;
        assert_eq!(status.signal(), Some(9), "{step}: expected SIGKILL, got {status}");
        fixture.database.wait_for_events(done * BATCH, "claims = 1").await;
    }
    // Only the last relay marked its batch.
    fixture.database.wait_for_events(BATCH, "status = 'published'").await;

    let consumer = fixture.consume().await?;
    fixture.expire_leases().await;
    let successor = relay(fixture.database.inbox().outbox()).start(Arc::clone(&fixture.broker)).await?;
    fixture.database.wait_for_events(ids.len(), "status = 'published'").await;
    successor.shut_down();
    successor.ended().await?;
    fixture.database.expect_one_effect_each(&ids, TIMEOUT).await;
    // Events that were published but not marked are published again with the same ids.
    let has_duplicates =
        || Metrics::read().count(&fixture.name, metric::MESSAGES, "duplicate") >= BATCH as u64;
    until_true("duplicates are detected", TIMEOUT, has_duplicates).await;
    fixture.tear_down(consumer).await
}

/// One relay is frozen before publishing and one after. They resume and try to record their outcomes while a third
/// relay holds their events.
async fn frozen(fixture: Fixture) -> TestResult {
    let (mut events, mut good) = (Vec::new(), Vec::new());
    for batch in 0..2 {
        for number in 1..BATCH {
            good.push(format!("evt-{batch}{number}"));
            events.push(fixture.event(&good[good.len() - 1])?);
        }
        // This event fails, so that the relays also try to record a failure.
        let unroutable = Message::new("{}").with_id(format!("unroutable-{batch}"));
        events.push(Event::new(Destination::new("aftercommit-missing"), unroutable)?);
    }
    fixture.database.append(&events).await;
    let mut zombies = Vec::new();
    for step in ["claimed", "published"] {
        let zombie = fixture.start("frozen", step)?;
        wait_until_frozen(&zombie).await;
        zombies.push(zombie);
    }
    fixture.expire_leases().await;
    let script = Script::record().at(Seam::Complete, Side::Before, 0, Fault::Delay);
    let outbox = FaultyOutbox::new(fixture.database.inbox().outbox(), script.clone());
    let successor = relay(outbox).batch(events.len()).start(Arc::clone(&fixture.broker)).await?;
    timeout(TIMEOUT, script.delayed()).await?;

    let before = fixture.rows().await?;
    for zombie in zombies {
        signal(&zombie, Signal::CONT);
        let status = wait_for_exit(zombie).await;
        assert!(status.success(), "the resumed relay exited with {status}");
    }
    assert_eq!(fixture.rows().await?, before, "a relay changed rows after its lease expired");
    script.release();
    fixture.database.wait_for_events(good.len(), "status = 'published'").await;
    fixture.database.wait_for_events(2, "status = 'failed' AND attempts = 1").await;
    successor.shut_down();
    successor.ended().await?;
    let consumer = fixture.consume().await?;
    fixture.database.expect_one_effect_each(&good, TIMEOUT).await;
    fixture.tear_down(consumer).await
}

/// RabbitMQ only: Kafka clients connect to the advertised address and would bypass the proxy.
async fn idle(fixture: Fixture) -> TestResult {
    const OUTAGE: Duration = Duration::from_secs(5);
    let events = |range: Range<usize>| -> Result<Vec<_>, BoxError> {
        range.map(|number| fixture.event(&format!("evt-{number:02}"))).collect()
    };
    let (proxy, url) = products::proxied_rabbitmq();
    let relay = fixture.start_with_url(&url, &[])?;
    fixture.database.append(&events(0..5)?).await;
    fixture.database.wait_for_events(5, "status = 'published'").await;
    proxy.refuse();
    proxy.cut();
    fixture.database.append(&events(5..50)?).await;
    let id = relay.id().expect("a running relay");
    let (since, used) = (Instant::now(), cpu_time(id));
    sleep(OUTAGE).await;
    let (took, used) = (since.elapsed(), cpu_time(id) - used);
    assert!(used < took / 10, "{used:?} of CPU time within {took:?}");
    fixture.database.wait_for_events(45, "status <> 'published' AND attempts = 0").await;
    proxy.accept()?;
    // This relay would fail an event after a single counted attempt.
    fixture.database.wait_for_events(50, "status = 'published' AND attempts = 0").await;
    drop(relay);
    fixture.database.drop_schema().await;
    Ok(())
}

/// A private source and schema on the shared servers.
struct Fixture {
    product: Product,
    name: String,
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    database: Database,
}

impl Fixture {
    async fn new(product: Product) -> Result<Self, BoxError> {
        Metrics::install();
        let name = format!("relay-crash-{}", unique_suffix());
        let broker = products::connect(&product.url(&name))
            .await
            .map_err(|error| format!("{error}\nStart the broker with `cargo xtask services up`"))?;
        let subscription = Subscription::new(&name, &name)?;
        broker.declare(&subscription).await?;
        let database = Database::create(&test_servers::services::postgres::url()?, "relay_crash").await;
        Ok(Self { product, name, broker, subscription, database })
    }

    fn event(&self, id: &str) -> Result<Event, BoxError> {
        let to = self.product.destination(&self.subscription);
        Ok(Event::new(to, Message::new("{}").with_id(id.to_owned()))?)
    }

    /// Spawns a relay process.
    fn start(&self, end: &str, step: &str) -> Result<Child, BoxError> {
        self.start_with_url(&self.product.url(&self.name), &[end, step])
    }

    fn start_with_url(&self, broker: &str, end: &[&str]) -> Result<Child, BoxError> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_crash_process"));
        command.args(["relay", &self.database.url(), self.database.schema(), broker]).args(end);
        Ok(command.stdin(Stdio::null()).kill_on_drop(true).spawn()?)
    }

    async fn expire_leases(&self) {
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

async fn wait_for_exit(mut relay: Child) -> ExitStatus {
    timeout(TIMEOUT, relay.wait()).await.expect("a timely exit").unwrap()
}

fn pid(relay: &Child) -> Pid {
    Pid::from_raw(i32::try_from(relay.id().expect("a running relay")).unwrap()).unwrap()
}

fn signal(relay: &Child, signal: Signal) {
    kill_process(pid(relay), signal).unwrap();
}

/// Waits until the relay has suspended itself.
async fn wait_until_frozen(relay: &Child) {
    let options =
        WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
    let wait_until_frozen = || {
        let status = waitid(rustix::process::WaitId::Pid(pid(relay)), options).unwrap();
        assert!(status.as_ref().is_none_or(|status| status.stopped()), "the relay exited: {status:?}");
        status.is_some()
    };
    until_true("the relay is frozen", TIMEOUT, wait_until_frozen).await;
}
