//! Causes one fault, and ends it.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::BoxError;
use aftercommit_inbox::InboxStore as _;
use aftercommit_memory::driver::{Depth, Loss};
use rand::RngExt as _;
use tokio::time::{sleep, timeout};

use super::deployment::Instance;
use super::{World, operator, until_success};
use crate::history::{Exit, Kind};
use crate::scenario::faults::{Fault, SESSION_TIMEOUT, Scheduled};
use crate::scenario::settings::SOURCE;

const LOSS_INTERVAL: Duration = Duration::from_secs(5);
/// It exceeds the longest outage.
const MAX_WAIT: Duration = Duration::from_hours(2);

pub(super) async fn inject(world: Arc<World>, scheduled: Scheduled) -> Result<(), BoxError> {
    let World { recorder, servers, application, deployment, .. } = &*world;
    let Scheduled { fault, at, duration, target, settings } = scheduled;
    recorder.sleep_until(at).await;
    let depth = || servers.broker.depth(SOURCE).map(Depth::total);
    if fault == Fault::SourceDeleted && timeout(MAX_WAIT, until(|| depth() == Some(0))).await.is_err() {
        return Ok(());
    }
    let affects_one = matches!(fault, Fault::Kill | Fault::Freeze | Fault::Disconnect | Fault::LossyBroker);
    let instance = deployment.select(target).filter(|_| affects_one);
    // An outage can delay an operator's action until the next of its kind.
    if affects_one && instance.is_none() || recorder.is_active(fault) {
        return Ok(());
    }
    let number = instance.as_ref().and_then(|instance| instance.process.instance);
    recorder.record(number, Kind::FaultBegan(fault));
    match (fault, instance) {
        (Fault::Kill, Some(instance)) => instance.process.exit(Exit::Killed),
        (Fault::Freeze, Some(instance)) => freeze(&instance, duration).await,
        (Fault::Disconnect, Some(instance)) => instance.disconnect_for(duration).await,
        (Fault::LossyBroker, Some(instance)) => {
            drop(timeout(duration, lose_requests(&world, &instance)).await)
        }
        (Fault::Deploy, _) => deployment.deploy(settings),
        (Fault::BrokerOutage, _) => {
            servers.broker.take_down();
            sleep(duration).await;
            servers.broker.bring_up();
        }
        (Fault::DatabaseOutage, _) => {
            servers.database.set_available(false);
            sleep(duration).await;
            servers.database.set_available(true);
        }
        (Fault::Pause, _) => {
            let control = servers.connect_database(None).consumer_control();
            let consumer = settings.subscription()?.consumer;
            until_success(|| control.pause(&consumer, "maintenance")).await;
            sleep(duration).await;
            until_success(|| control.resume(&consumer)).await;
        }
        (Fault::SourceDeleted, _) => {
            servers.broker.delete_queue(SOURCE);
            if timeout(MAX_WAIT, until(|| depth().is_some())).await.is_err() {
                return Err("the deleted source was not declared again".into());
            }
        }
        (Fault::Replay, _) => operator::replay(&world).await?,
        (Fault::Repair, _) => {
            application.repair();
            operator::replay(&world).await?;
        }
        // The handler and the database ask whether the others are active.
        _ => sleep(duration).await,
    }
    recorder.record(number, Kind::FaultEnded(fault));
    Ok(())
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(Duration::from_secs(1)).await;
    }
}

async fn freeze(instance: &Instance, duration: Duration) {
    instance.process.freeze();
    sleep(duration.min(SESSION_TIMEOUT)).await;
    if let Some(rest) = duration.checked_sub(SESSION_TIMEOUT) {
        instance.disconnect_for(rest).await;
    }
    instance.process.resume();
}

async fn lose_requests(world: &World, instance: &Instance) {
    const LOSSES: [Loss; 4] = [Loss::Publish, Loss::PublishConfirmation, Loss::Ack, Loss::AckConfirmation];
    loop {
        let index = world.recorder.random().random_range(0..LOSSES.len());
        instance.broker.lose_next(LOSSES[index]);
        sleep(LOSS_INTERVAL).await;
    }
}
