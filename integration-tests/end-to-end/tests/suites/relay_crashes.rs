//! Relay processes that are killed at each step, or frozen past their leases and resumed, on PostgreSQL with RabbitMQ
//! and Kafka. A successor finishes their work, and an inbox consumer applies each event once.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::faults::{Fault, FaultyOutbox, Script, Seam, Side};
use aftercommit_conformance::trial::Trial;
use aftercommit_core::{BoxError, Destination, Message, Subscription};
use aftercommit_end_to_end::cpu::cpu_time;
use aftercommit_end_to_end::crash_process::{BATCH, LEASE, command, expect_kill, relay};
use aftercommit_end_to_end::products::{self, Product};
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, outcomes};
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::Running;
use aftercommit_outbox::Event;
use rustix::process::{Pid, Signal, WaitIdOptions, kill_process, waitid};
use tokio::process::Child;
use tokio::time::{Instant, sleep, timeout};

use crate::setup::Setup;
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
    run: fn(Setup) -> F,
) -> Trial {
    let body = move || async move {
        let subscription =
            |name: &str| Subscription::new(name, name).expect("valid names").failures_at_broker();
        let setup = Setup::new(product, "relay-crash", subscription).await?;
        run(setup).await
    };
    trial(name, DEADLINE, body).under(product.name())
}

/// Each relay dies holding its own batch, which no other can claim until the lease expires.
async fn killed(setup: Setup) -> TestResult {
    const STEPS: [&str; 4] = ["claimed", "publishing", "published", "marked"];
    let ids: Vec<_> = (0..STEPS.len() * BATCH).map(|number| format!("evt-{number:02}")).collect();
    for ((step, batch), done) in STEPS.into_iter().zip(ids.chunks(BATCH)).zip(1..) {
        let events: Result<Vec<_>, _> = batch.iter().map(|id| setup.event(id)).collect();
        setup.database.append(&events?).await;
        expect_kill(setup.spawn_relay(&setup.url, &["killed", step])?, step).await;
        // Without its heartbeat, the next relay cannot tell that it has ended, and leaves its batch alone.
        setup.database.run("DELETE FROM outbox_relays").await;
        setup.database.wait_for_events(done * BATCH, "claims = 1").await;
    }
    // Only the last relay marked its batch.
    setup.database.wait_for_events(BATCH, "status = 'published'").await;

    let consumer = setup.consume().await?;
    setup.expire_relay_leases().await;
    let successor = relay(setup.database.inbox().outbox()).start(Arc::clone(&setup.broker)).await?;
    setup.database.wait_for_events(ids.len(), "status = 'published'").await;
    successor.until(async {}).await?;
    setup.database.expect_one_effect_each(&ids, TIMEOUT).await;
    // Events that were published but not marked are published again with the same ids.
    let has_duplicates = || outcomes(setup.name(), "duplicate") >= BATCH as u64;
    until_true("duplicates are detected", TIMEOUT, has_duplicates).await;
    setup.tear_down(consumer).await
}

/// One relay is frozen before publishing and one after. They resume and try to record their outcomes while a third
/// relay holds their events.
async fn frozen(setup: Setup) -> TestResult {
    let (mut events, mut good) = (Vec::new(), Vec::new());
    for batch in 0..2 {
        for number in 1..BATCH {
            good.push(format!("evt-{batch}{number}"));
            events.push(setup.event(&good[good.len() - 1])?);
        }
        // This event fails, so that the relays also try to record a failure.
        let unroutable = Message::new("{}").with_id(format!("unroutable-{batch}"));
        events.push(Event::new(Destination::new("aftercommit-missing"), unroutable)?);
    }
    setup.database.append(&events).await;
    let mut zombies = Vec::new();
    for step in ["claimed", "published"] {
        let zombie = setup.spawn_relay(&setup.url, &["frozen", step])?;
        wait_until_frozen(&zombie).await;
        zombies.push(zombie);
    }
    setup.expire_relay_leases().await;
    let script = Script::record().at(Seam::Complete, Side::Before, 0, Fault::Delay);
    let outbox = FaultyOutbox::new(setup.database.inbox().outbox(), script.clone());
    let successor = relay(outbox).batch(events.len()).start(Arc::clone(&setup.broker)).await?;
    timeout(TIMEOUT, script.delayed()).await?;

    let before = setup.rows().await?;
    for mut zombie in zombies {
        kill_process(pid(&zombie), Signal::CONT)?;
        let status = timeout(TIMEOUT, zombie.wait()).await??;
        assert!(status.success(), "the resumed relay exited with {status}");
    }
    assert_eq!(setup.rows().await?, before, "a relay changed rows after its lease expired");
    script.release();
    setup.database.wait_for_events(good.len(), "status = 'published'").await;
    setup.database.wait_for_events(2, "status = 'failed' AND attempts = 1").await;
    successor.until(async {}).await?;
    let consumer = setup.consume().await?;
    setup.database.expect_one_effect_each(&good, TIMEOUT).await;
    setup.tear_down(consumer).await
}

/// RabbitMQ only: Kafka clients connect to the advertised address and would bypass the proxy.
async fn idle(setup: Setup) -> TestResult {
    const OUTAGE: Duration = Duration::from_secs(5);
    let events = |range: Range<usize>| -> Result<Vec<_>, BoxError> {
        range.map(|number| setup.event(&format!("evt-{number:02}"))).collect()
    };
    let (proxy, url) = products::proxied_rabbitmq();
    let relay = setup.spawn_relay(&url, &[])?;
    setup.database.append(&events(0..5)?).await;
    setup.database.wait_for_events(5, "status = 'published'").await;
    proxy.refuse();
    proxy.cut();
    setup.database.append(&events(5..50)?).await;
    let id = relay.id().expect("a running relay");
    let (since, used) = (Instant::now(), cpu_time(id));
    sleep(OUTAGE).await;
    let (took, used) = (since.elapsed(), cpu_time(id) - used);
    assert!(used < took / 10, "{used:?} of CPU time within {took:?}");
    setup.database.wait_for_events(45, "status <> 'published' AND attempts = 0").await;
    proxy.accept()?;
    // This relay would fail an event after a single counted attempt.
    setup.database.wait_for_events(50, "status = 'published' AND attempts = 0").await;
    drop(relay);
    setup.database.drop_schema().await;
    Ok(())
}

impl Setup {
    fn event(&self, id: &str) -> Result<Event, BoxError> {
        Ok(Event::new(self.to.clone(), Message::new("{}").with_id(id.to_owned()))?)
    }

    fn spawn_relay(&self, url: &str, fault: &[&str]) -> Result<Child, BoxError> {
        Ok(command(env!("CARGO_BIN_EXE_crash_process"), "relay", &self.database, url).args(fault).spawn()?)
    }

    async fn expire_relay_leases(&self) {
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
        let consumer = TestHandler::new(|_| Step::Apply).consumer(&self.database);
        Ok(consumer.start(Arc::clone(&self.broker), self.subscription.clone()).await?)
    }

    async fn tear_down(&self, consumer: Running) -> TestResult {
        consumer.until(async {}).await?;
        self.database.drop_schema().await;
        Ok(())
    }
}

fn pid(relay: &Child) -> Pid {
    Pid::from_raw(i32::try_from(relay.id().expect("a running relay")).unwrap()).unwrap()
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
