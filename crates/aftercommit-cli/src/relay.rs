//! The `relay` command.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::Broker;
use aftercommit::admin::status::{Monitor, Side};
use aftercommit::core::dead_letter::{MAX_ERROR, MAX_FIELD, readable};
use aftercommit::core::{Signal, inert, is_terminal_control};
use aftercommit::outbox::{OutboxStore, Relay, RelayError, Running};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::shell_quote;

use crate::args::{RelayArgs, RelayUrls, StoreArgs};
use crate::database::{Database, DatabaseLabel, Purpose, with_store};
use crate::interrupt::stoppable;
use crate::service::Service;
use crate::{exit, output, shell};

const ON_INTERRUPT: &str = "finishing the events in flight";
/// The store's error names the fix in terms of the library's API; this adds the CLI's equivalent.
pub(crate) const TABLES_ADVICE: &str = "fix the cause named above; if tables are missing, check that this is the producer's \
    database and schema (--schema NAME), or create them with `aftercommit migrate`";

pub(crate) async fn run(args: &RelayArgs) -> Result<u8, CommandError> {
    let urls = args.urls()?;
    // Safe to abort at any point: another relay, or a restart, publishes the remaining events.
    stoppable(ON_INTERRUPT, async |stop| {
        let service = Service::start(&args.service).await?;
        let awaits_move = urls.previous_broker.is_some() && args.service.wait.is_none();
        let service = if awaits_move { service.with_wait(Duration::MAX) } else { service };
        let started = service.retry(stop, async || start(args, &urls).await).await?;
        let Some((running, broker, database)) = started else { return Ok(exit::OK) };
        output::err("publishing events; press Ctrl-C to stop");
        service.watch_relay(running.health());
        service.watch_status(with_store!(&database, |store| Monitor::new(store, [Side::Outbox])));
        let (signals, probed) = (running.signals().to_vec(), Signal::up("broker"));
        running.report_signal(&probed);
        let until = async {
            tokio::select! {
                () = stop.cancelled() => {}
                () = report_health_changes(&signals, args.consumers.assumes_failures_at_broker()) => {}
                () = service.probe(probed, || broker.publisher()) => {}
            }
        };
        let done = running.until(until).await;
        database.close().await;
        done.map(|()| exit::OK).map_err(failed)
    })
    .await
}

async fn start(
    args: &RelayArgs,
    urls: &RelayUrls,
) -> Result<(Running, Arc<dyn Broker>, Database), CommandError> {
    let broker = aftercommit::connect(&urls.broker)
        .await
        .map_err(CommandError::context("failed to connect to the broker"))?;
    let previous = connect_previous(urls.previous_broker.as_deref()).await?;
    let store = args.store.for_relay(args.tuning.lanes);
    let database = Database::open_for(Purpose::Service, &urls.database, &store, DatabaseLabel::ONLY).await?;
    let running: Result<Running, CommandError> =
        with_store!(&database, |store| start_on(args, store.outbox(), &broker, previous).await);
    match running {
        Ok(running) => Ok((running, broker, database)),
        Err(error) => {
            database.close().await;
            Err(error)
        }
    }
}

async fn start_on<S: OutboxStore>(
    args: &RelayArgs,
    outbox: S,
    broker: &Arc<dyn Broker>,
    previous: Option<Arc<dyn Broker>>,
) -> Result<Running, CommandError> {
    let relay = previous.into_iter().fold(Relay::new(outbox), Relay::previous_broker);
    start_relay(args.configure(relay)?, &args.store, broker).await
}

pub(crate) async fn connect_previous(url: Option<&str>) -> Result<Option<Arc<dyn Broker>>, CommandError> {
    let Some(url) = url else { return Ok(None) };
    aftercommit::connect(url)
        .await
        .map(Some)
        .map_err(CommandError::context("failed to connect to the previous broker"))
}

/// Starts a relay that reports its failed events.
pub(crate) async fn start_relay<S: OutboxStore>(
    relay: Relay<S>,
    store: &StoreArgs,
    broker: &Arc<dyn Broker>,
) -> Result<Running, CommandError> {
    let store = store.clone();
    let relay = relay.on_failed(move |event| {
        output::warn(format!(
            "event {} failed and remains in the outbox: {}; {}",
            readable(&event.event_id, MAX_FIELD),
            readable(&event.error, MAX_ERROR),
            retry_advice(&event.event_id, &store)
        ));
    });
    relay.start(Arc::clone(broker)).await.map_err(failed)
}

/// Suggests a command for a failed event. The id is untrusted and the operator pastes the command into a shell.
fn retry_advice(id: &str, store: &StoreArgs) -> String {
    if id.chars().any(is_terminal_control) {
        return format!("see {}", shell::outbox(store, "list --status failed"));
    }
    let option = if id.starts_with('-') { "--id=" } else { "--id " };
    let retry = shell::outbox(store, &format!("retry {option}{}", shell_quote(id)));
    format!("{retry} retries it once the cause is fixed")
}

/// Prints when a component becomes unhealthy and when it recovers. Never returns.
pub(crate) async fn report_health_changes(signals: &[Signal], suggests_database: bool) {
    let mut known = vec![None; signals.len()];
    loop {
        for (signal, known) in signals.iter().zip(&mut known) {
            let reason = signal.reason();
            match &reason {
                // Report an outage once, although its reason may change with each attempt.
                Some(_) if known.is_some() => continue,
                Some(reason) => {
                    output::warn(format!("publishing paused: {}: {}", signal.part(), inert(reason)));
                    if suggests_database && signal.part() == "routes" {
                        output::err(
                            "a consumer with failures in the database has no dead-letter queue; for such a consumer, pass --failures database",
                        );
                    }
                }
                None if known.is_some() => output::err(format!("publishing resumed: {}", signal.part())),
                None => {}
            }
            *known = reason;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

pub(crate) fn failed(error: RelayError) -> CommandError {
    match error {
        RelayError::Config(error) => error.into(),
        RelayError::Store(ref store) if !store.is_retryable() => {
            CommandError::new(error, Some(TABLES_ADVICE))
        }
        _ => CommandError::new(error, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_advice_quotes_the_id_for_a_shell() {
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
