//! The operator, who replays dead letters with the shipped tools.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::BoxError;
use aftercommit_inbox::DeadLetters;
use aftercommit_inbox::dead_letters::{
    Bulk, DeadLetter, DeadLetterFilter, IfHandled, Outcome, Query, StoredFailures,
};
use aftercommit_inbox::driver::dead_letters::{Objection, Summary};
use tokio::time::sleep;

use super::World;
use crate::scenario::Scenario;
use crate::scenario::settings::{Order, Settings, Storage};

const DRAIN_INTERVAL: Duration = Duration::from_mins(1);

/// Fixes every cause of failure, and replays until no message remains.
pub(super) async fn drain(world: &World) -> Result<(), BoxError> {
    world.application.repair();
    while !world.servers.remaining().is_empty() {
        let settings = world.deployment.settings();
        if settings.storage == Storage::Broker && !world.servers.database.stored_messages().is_empty() {
            world.deployment.deploy(Settings { storage: Storage::Database, ..settings });
        } else if !settings.has_route {
            world.deployment.deploy(Settings { has_route: true, ..settings });
        }
        replay(world).await?;
        sleep(DRAIN_INTERVAL).await;
    }
    Ok(())
}

/// Where an inbox record may have been pruned or may lack its work, the operator looks for the message's effect, and discards or forces accordingly.
pub(super) async fn replay(world: &World) -> Result<(), BoxError> {
    let is_forced = may_be_overtaken(&world.scenario);
    let replay = |if_handled| Bulk::replay().force_overtaken(is_forced).if_handled(if_handled);
    for storage in [Storage::Broker, Storage::Database] {
        for number in run(world, storage, DeadLetterFilter::new(), &replay(IfHandled::Discard)).await? {
            let bulk =
                if world.recorder.is_applied(number) { Bulk::discard() } else { replay(IfHandled::Replay) };
            run(world, storage, DeadLetterFilter::new().message_id(number.to_string()).limit(1), &bulk)
                .await?;
        }
    }
    Ok(())
}

/// An ordered consumer's dead letters must replay without being forced, unless a deployment has changed their ordering key, or
/// later messages without a key pass them.
fn may_be_overtaken(scenario: &Scenario) -> bool {
    let changes_key =
        scenario.faults.iter().any(|it| it.settings.derives_key != scenario.settings.derives_key);
    matches!(scenario.settings.order, Order::None | Order::KeysAndKeylessRetries) || changes_key
}

/// Returns the messages that were kept because of such a record.
async fn run(
    world: &World,
    storage: Storage,
    filter: DeadLetterFilter,
    bulk: &Bulk,
) -> Result<Vec<usize>, BoxError> {
    let (store, mut kept) = (world.servers.connect_database(None), Vec::new());
    let progress = |letter: &DeadLetter, outcome: Outcome, _: &Summary| {
        if let (
            Outcome::Kept(Objection::Forgotten | Objection::PartlyApplied | Objection::Blocked),
            Some(id),
        ) = (outcome, &letter.message_id)
        {
            kept.extend(id.as_str().parse::<usize>());
        }
    };
    // A fault may interrupt the command. A later one continues its work.
    let _incomplete = match storage {
        Storage::Database => StoredFailures::new(&store)?.run(&Query::new(filter), bulk, progress).await,
        Storage::Broker => {
            let subscription = Settings { storage, ..world.scenario.settings }.subscription()?;
            DeadLetters::new(Arc::new(world.servers.broker.clone()), subscription)
                .inbox(store)
                .run(&filter, bulk, progress)
                .await
        }
    };
    Ok(kept)
}
