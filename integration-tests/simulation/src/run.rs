//! Runs a scenario on one thread, with tokio's clock paused. The clock jumps to the next timer whenever every task is waiting.

mod application;
mod deployment;
mod injection;
mod operator;
mod process;
mod recorder;
mod servers;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::environment;
use aftercommit_core::{BoxError, Broker as _, Destination, Outgoing};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::application::Application;
use self::deployment::Deployment;
use self::process::Process;
use self::recorder::Recorder;
pub(crate) use self::servers::MAX_HELD;
use self::servers::Servers;
use crate::history::{Event, Kind, Step};
use crate::scenario::Scenario;
use crate::scenario::settings::SOURCE;

/// How long the operator tries to get every message applied. It exceeds the longest wait, that of an early event and its retries.
const MAX_DRAIN: Duration = Duration::from_hours(2);
/// After that, the operator continues while some message finishes within this time, in which every early event returns from the broker.
const EXTRA_DRAIN: Duration = Duration::from_mins(10);
/// The idle time at the end of a run, in which health has to recover without traffic.
const IDLE: Duration = Duration::from_mins(2);
/// The producer gives up a resend that an outage delays for longer, because the retention of an hour has to outlast its resends.
const RESEND_WITHIN: Duration = Duration::from_mins(50);
/// The time that the consumer gets for an event with a reused id.
const REUSED_ID_TIME: Duration = Duration::from_secs(30);

/// The parts of a run, which its tasks share.
struct World {
    scenario: Arc<Scenario>,
    recorder: Arc<Recorder>,
    servers: Servers,
    application: Application,
    deployment: Deployment,
}

/// Returns the history. An error means that the simulation itself could not run.
pub(crate) fn run(scenario: &Arc<Scenario>) -> Result<Vec<Event>, BoxError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    let recorder = runtime.block_on(async { Arc::new(Recorder::new(scenario.seed)) });
    environment::scope(Process::new(&recorder, None), || {
        runtime.block_on(async {
            let world = Arc::new(World {
                scenario: Arc::clone(scenario),
                recorder: Arc::clone(&recorder),
                servers: Servers::start(scenario, &recorder).await?,
                application: Application::default(),
                deployment: Deployment::new(scenario.settings),
            });
            drive(&world).await?;
            Ok(recorder.take())
        })
    })
}

async fn drive(world: &Arc<World>) -> Result<(), BoxError> {
    tokio::spawn(deployment::supervise(Arc::clone(world)));
    let mut tasks = JoinSet::new();
    tasks.spawn(produce(Arc::clone(world)));
    for fault in &world.scenario.faults {
        tasks.spawn(injection::inject(Arc::clone(world), *fault));
    }
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    drain(world).await?;
    sleep(IDLE).await;
    for number in world.servers.remaining() {
        world.recorder.step(number, Step::LeftOver);
    }
    reuse_id(world).await?;
    world.deployment.shut_down().await;
    world.recorder.record(None, Kind::LossRecorded(world.servers.has_loss().await?));
    Ok(())
}

/// After a timeout, the checks report the messages that are left over.
async fn drain(world: &World) -> Result<(), BoxError> {
    let mut draining = std::pin::pin!(operator::drain(world));
    let mut limit = MAX_DRAIN;
    loop {
        let remaining = world.servers.remaining().len();
        if let Ok(result) = timeout(limit, &mut draining).await {
            return result;
        }
        // Hundreds of shuffled events of one aggregate take hours to return from the broker in order.
        if world.servers.remaining().len() >= remaining {
            return Ok(());
        }
        limit = EXTRA_DRAIN;
    }
}

/// Publishes an event of another type under the id of an applied message. The servers report steps by id, so this comes last.
async fn reuse_id(world: &World) -> Result<(), BoxError> {
    // A callee's inbox record has no type, and matches any.
    if world.scenario.settings.has_callee || !world.servers.remaining().is_empty() {
        return Ok(());
    }
    let Some(number) = world.recorder.reuse_last_id(RESEND_WITHIN) else { return Ok(()) };
    let mut message = world.scenario.traffic.message(number);
    message.event_type = Some("order.cancelled".to_owned());
    let publisher = world.servers.producer.publisher().await?;
    publisher.publish(Outgoing::new(Destination::new("").with_routing_key(SOURCE), message)).await?;
    sleep(REUSED_ID_TIME).await;
    Ok(())
}

async fn produce(world: Arc<World>) -> Result<(), BoxError> {
    let (traffic, publisher) = (&world.scenario.traffic, world.servers.producer.publisher().await?);
    let mut first_sent = BTreeMap::new();
    for (at, number) in &traffic.publishes {
        world.recorder.sleep_until(*at).await;
        let outgoing =
            || Outgoing::new(Destination::new("").with_routing_key(SOURCE), traffic.message(*number));
        let publishing = until_success(|| publisher.publish(outgoing()));
        match first_sent.entry(*number) {
            Entry::Vacant(entry) => {
                entry.insert(Instant::now());
                publishing.await;
            }
            Entry::Occupied(first) => {
                let deadline = *first.get() + RESEND_WITHIN;
                if Instant::now() >= deadline || timeout_at(deadline, publishing).await.is_err() {
                    continue;
                }
            }
        }
        world.application.mark_published(*number);
    }
    Ok(())
}

/// Repeats a call of the producer or the operator through an outage.
async fn until_success<T, E, F: Future<Output = Result<T, E>>>(call: impl Fn() -> F) {
    while call().await.is_err() {
        sleep(Duration::from_secs(2)).await;
    }
}
