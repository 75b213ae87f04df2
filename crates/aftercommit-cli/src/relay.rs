//! The `relay` command.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::Broker;
use aftercommit::core::dead_letter::{MAX_ERROR, MAX_FIELD, readable};
use aftercommit::core::{Fault, Signal};
use aftercommit::outbox::{OutboxStore, Relay, RelayError};
use aftercommit_diagnostics::shell_quote;
use tokio_util::sync::CancellationToken;

use crate::args::{RelayArgs, StoreArgs};
use crate::error::CliError;
use crate::interrupt::stoppable;
use crate::{exit, output, shell};

const ON_INTERRUPT: &str = "finishing the events in flight";
/// The store's error names the fix in terms of the library's API; this adds the CLI's equivalent.
pub(crate) const TABLES_ADVICE: &str = "fix the cause named above; if tables are missing, check that this is the producer's \
    database and schema (--schema NAME), or create them with `aftercommit migrate`";
const UNSAFE_ADVICE: &str =
    "change the setting named above; if the storage makes it safe, pass --allow-unsafe-commit";

pub(crate) async fn run(args: &RelayArgs) -> Result<u8, CliError> {
    let (broker, database) = (args.broker()?, args.database()?);
    // Safe to abort at any point: another relay, or a restart, publishes the remaining events.
    stoppable(ON_INTERRUPT, async |stop| {
        let broker = aftercommit::connect(&broker).await;
        let broker = broker.map_err(CliError::context("failed to connect to the broker"))?;
        if database.starts_with("sqlite:") {
            sqlite(args, &database, broker, stop).await?;
        } else {
            postgres(args, &database, broker, stop).await?;
        }
        Ok(exit::OK)
    })
    .await
}

async fn relay<S: OutboxStore>(
    args: &RelayArgs,
    outbox: S,
    broker: Arc<dyn Broker>,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    let store = args.store.clone();
    let mut relay = args.configure(Relay::new(outbox))?.on_failed(move |event| {
        output::err(format!(
            "event {} failed and remains in the outbox: {}; {}",
            readable(&event.event_id, MAX_FIELD),
            readable(&event.error, MAX_ERROR),
            retry_advice(&event.event_id, &store)
        ));
    });
    if let Some(consumer) = args.subscription()? {
        relay = relay.reaching(consumer);
    }
    let running = relay.start(broker).await.map_err(failed)?;
    output::err("publishing events; press Ctrl-C to stop");
    let signals = running.signals().to_vec();
    let until = async {
        tokio::select! {
            () = stop.cancelled() => {}
            () = report_health_changes(&signals) => {}
        }
    };
    running.until(until).await.map_err(failed)
}

/// Suggests a command for a failed event. The id is untrusted and the operator pastes the command into a shell.
fn retry_advice(id: &str, store: &StoreArgs) -> String {
    if id.chars().any(char::is_control) {
        return format!("see {}", shell::outbox(store, "list --status failed"));
    }
    let option = if id.starts_with('-') { "--id=" } else { "--id " };
    let retry = shell::outbox(store, &format!("retry {option}{}", shell_quote(id)));
    format!("{retry} retries it once the cause is fixed")
}

/// Prints when a component becomes unhealthy and when it recovers. Never returns.
async fn report_health_changes(signals: &[Signal]) {
    let mut known = vec![None; signals.len()];
    loop {
        for (signal, known) in signals.iter().zip(&mut known) {
            let reason = signal.reason();
            match &reason {
                // Report an outage once, although its reason may change with each attempt.
                Some(_) if known.is_some() => continue,
                Some(reason) => output::err(format!("publishing paused: {}: {reason}", signal.part())),
                None if known.is_some() => output::err(format!("publishing resumed: {}", signal.part())),
                None => {}
            }
            *known = reason;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn failed(error: RelayError) -> CliError {
    match error {
        RelayError::Config(error) => error.into(),
        RelayError::Store(ref store) if store.fault() == Fault::Unsafe => {
            CliError::new(error, Some(UNSAFE_ADVICE))
        }
        RelayError::Store(ref store) if !store.is_retryable() => CliError::new(error, Some(TABLES_ADVICE)),
        _ => CliError::new(error, None),
    }
}

#[cfg(feature = "postgres")]
async fn postgres(
    args: &RelayArgs,
    url: &str,
    broker: Arc<dyn Broker>,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    use aftercommit::sql::PgInbox;
    let inbox = PgInbox::connect_with(url, args.store.postgres()?).await;
    let inbox = inbox.map_err(CliError::context("failed to connect to the database"))?;
    relay(args, inbox.outbox(), broker, stop).await
}

#[cfg(feature = "sqlite")]
async fn sqlite(
    args: &RelayArgs,
    url: &str,
    broker: Arc<dyn Broker>,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    use aftercommit::sql::{SqliteInbox, sqlite_file};
    let options = args.store.sqlite()?;
    let path = sqlite_file(url)?;
    if !path.exists() {
        return Err(CliError::failed(format!("file {} does not exist", path.display()), TABLES_ADVICE));
    }
    let inbox = SqliteInbox::open(path, options).await;
    let inbox = inbox.map_err(CliError::context("failed to open the database"))?;
    let done = relay(args, inbox.outbox(), broker, stop).await;
    // Closing the last connection removes the write-ahead log.
    inbox.pool().close().await;
    done
}

#[cfg(not(feature = "postgres"))]
async fn postgres(_: &RelayArgs, _: &str, _: Arc<dyn Broker>, _: &CancellationToken) -> Result<(), CliError> {
    Err(CliError::NotCompiled(vec!["postgres"]))
}

#[cfg(not(feature = "sqlite"))]
async fn sqlite(_: &RelayArgs, _: &str, _: Arc<dyn Broker>, _: &CancellationToken) -> Result<(), CliError> {
    Err(CliError::NotCompiled(vec!["sqlite"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_takes_the_command_as_it_is_meant() {
        assert!(
            retry_advice("evt-17", &StoreArgs::default())
                .starts_with("`aftercommit outbox retry --id evt-17` ")
        );
        assert!(
            retry_advice("-x", &StoreArgs::in_schema("shop"))
                .starts_with("`aftercommit outbox retry --schema shop --id=-x` ")
        );
        assert!(retry_advice("it's $(rm x)", &StoreArgs::default()).contains(r"--id 'it'\''s $(rm x)'`"));
        assert_eq!(
            retry_advice("a\nb", &StoreArgs::default()),
            "see `aftercommit outbox list --status failed`"
        );
    }
}
