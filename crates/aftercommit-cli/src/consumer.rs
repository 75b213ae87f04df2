//! `consumer list`, `pause`, `resume`, `rebuild` and `retire`.

pub(crate) mod known;
mod list;
mod rebuild;
mod retire;

use std::time::{Duration, Instant};

use aftercommit::admin::{Admin, Operation};
use aftercommit::core::ConsumerName;
use aftercommit::inbox::driver::admin::Role;
use aftercommit::inbox::driver::control::{ConsumerControl, InstanceState};
use aftercommit_diagnostics::command::CommandError;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::args::consumer::{ConsumerCommand, PauseArgs, TargetArgs};
use crate::database::Access;
use crate::inbox::error::{LABEL, failed};
use crate::table::printable;
use crate::{audit, exit, output};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn run(command: &ConsumerCommand) -> Result<u8, CommandError> {
    let target = command.target();
    let (url, config) = target.connection.resolve()?;
    let store = target.store.with_config(config.as_ref());
    let consumer = target.consumer.clone().or(config.map(|config| config.first().consumer.clone()));
    let role = match command {
        ConsumerCommand::List(_) => Role::Reader,
        ConsumerCommand::Retire(args) if args.dry_run => Role::Reader,
        _ => Role::Operator,
    };
    let access = Access { url: &url, store: &store, label: LABEL, role, failed };
    access
        .run("closing the database", async |admin, stop| {
            let done = stop.run_until_cancelled(execute(command, consumer.as_ref(), admin, stop)).await;
            done.unwrap_or(Err(CommandError::Interrupted))
        })
        .await
}

async fn execute(
    command: &ConsumerCommand,
    consumer: Option<&ConsumerName>,
    admin: &Admin,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    let stored = match consumer {
        // It selects by the records alone, and explains an unknown name itself.
        Some(name) if let ConsumerCommand::Retire(args) = command => {
            return retire::run(args, name, admin).await;
        }
        Some(name) => Some(ConsumerName::new(known::stored_name(admin, name.as_str()).await)?),
        None => None,
    };
    let consumer = stored.as_ref();
    // A config file's consumer may not have started yet.
    match (command, consumer.filter(|_| command.target().consumer.is_some())) {
        (ConsumerCommand::Pause(args), Some(name)) if !args.force => {
            require_known(name, admin, ", or pass --force").await?
        }
        (ConsumerCommand::Resume(_) | ConsumerCommand::Rebuild(_), Some(name)) => {
            require_known(name, admin, "").await?
        }
        _ => known::warn(admin, consumer.map(ConsumerName::as_str), stop).await?,
    }
    match (command, consumer) {
        (ConsumerCommand::List(target), _) => list::run(admin.control(), consumer, target.json).await,
        (ConsumerCommand::Pause(args), Some(consumer)) => pause(args, consumer, admin).await,
        (ConsumerCommand::Resume(target), Some(consumer)) => resume(target, consumer, admin).await,
        (ConsumerCommand::Rebuild(args), Some(consumer)) => rebuild::run(args, consumer, admin).await,
        (ConsumerCommand::Retire(_), _) | (_, None) => {
            Err(CommandError::Usage("no consumer is named; pass --consumer NAME or --config FILE".to_owned()))
        }
    }
}

/// Like [`known::require`], with a hint.
async fn require_known(consumer: &ConsumerName, admin: &Admin, hint: &str) -> Result<(), CommandError> {
    let unknown = known::unknown(admin, consumer.as_str()).await.map_err(failed)?;
    unknown.map_or(Ok(()), |what| Err(CommandError::Usage(format!("{what}; check the name{hint}"))))
}

async fn pause(args: &PauseArgs, consumer: &ConsumerName, admin: &Admin) -> Result<u8, CommandError> {
    let (control, name) = (admin.control(), printable(consumer.as_str()));
    let earlier = control.pauses(Some(consumer)).await.map_err(failed)?.pop();
    let reason = args.reason.clone().or(earlier.map(|pause| pause.reason)).unwrap_or_default();
    let operation = Operation::Pause(consumer.as_str(), &reason);
    let recording = audit::record(admin, &operation, false, &CancellationToken::new()).await?;
    admin.pause(consumer, &reason, recording).await.map_err(failed)?;
    let [paused, pending, unresponsive] = wait(control, consumer, args.wait.unwrap_or_default()).await?;
    if args.target.json {
        let instances = json!({ "paused": paused, "pausing": pending, "unresponsive": unresponsive });
        output::out(
            json!({ "consumer": consumer.as_str(), "paused": true, "reason": reason, "instances": instances }),
        );
    } else {
        output::out(format!(
            "paused {name}; instances: {paused} paused, {pending} pausing, {unresponsive} unresponsive"
        ));
    }
    if paused + pending == 0 {
        output::err("no running instance is listed; one without Consumer::operator_control does not pause");
    }
    if args.wait.is_some() && pending > 0 {
        output::err(
            "timed out waiting for the messages in flight; the pause remains, and `consumer list` shows when it is complete",
        );
        return Ok(exit::FAILED);
    }
    Ok(exit::OK)
}

/// Returns the numbers of paused, other and unresponsive instances.
async fn wait(
    control: &dyn ConsumerControl,
    consumer: &ConsumerName,
    limit: Duration,
) -> Result<[usize; 3], CommandError> {
    let (began, mut shown) = (Instant::now(), 0);
    loop {
        let instances = control.instances(Some(consumer)).await.map_err(failed)?;
        let count = |state| instances.iter().filter(|instance| instance.state == state).count();
        let [paused, unresponsive] = [InstanceState::Paused, InstanceState::Unresponsive].map(count);
        let pending = instances.len() - paused - unresponsive;
        if pending == 0 || began.elapsed() >= limit {
            return Ok([paused, pending, unresponsive]);
        }
        if std::mem::replace(&mut shown, pending) != pending {
            output::err(format!("waiting for {pending} of {} instances", instances.len()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn resume(target: &TargetArgs, consumer: &ConsumerName, admin: &Admin) -> Result<u8, CommandError> {
    let recording =
        audit::record(admin, &Operation::Resume(consumer.as_str()), false, &CancellationToken::new()).await?;
    let (was_paused, name) =
        (admin.resume(consumer, recording).await.map_err(failed)?, printable(consumer.as_str()));
    if target.json {
        output::out(json!({ "consumer": consumer.as_str(), "paused": false, "wasPaused": was_paused }));
    } else if was_paused {
        output::out(format!("resumed {name}"));
    } else {
        output::out(format!("{name} was not paused by an operator"));
    }
    Ok(exit::OK)
}
