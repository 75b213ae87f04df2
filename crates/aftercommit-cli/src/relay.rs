//! The `relay` command.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::Signal;
use aftercommit::core::driver::dead_letter::{MAX_ERROR, MAX_FIELD, readable};
use aftercommit::core::driver::{inert, is_terminal_control};
use aftercommit::driver::Program;
use aftercommit::inbox::InboxStore;
use aftercommit::outbox::driver::HasOutbox;
use aftercommit::outbox::{OutboxStore, Relay};
use aftercommit::{Broker, Recurring, ServiceError};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::shell_quote;

use crate::args::{RelayArgs, RelaySettings, StoreArgs};
use crate::config::{Config, broker_url, missing_url, previous_broker_url, required_database_url};
use crate::database::{Database, DatabaseLabel, Purpose, with_store};
use crate::interrupt::stoppable_child;
use crate::{exit, output, shell, startup};

const ON_INTERRUPT: &str = "finishing the events in flight";
/// The store's error names the fix in terms of the library's API; this adds the CLI's equivalent.
pub(crate) const TABLES_ADVICE: &str = "fix the cause named above; if tables are missing, check that this is the producer's \
    database and schema (--schema NAME), or create them with `aftercommit migrate`";

pub(crate) async fn run(args: &RelayArgs) -> Result<u8, CommandError> {
    let config = args.connection.load_for(args.broker.as_deref())?;
    let config = config.as_ref();
    let broker_url = broker_url(args.broker.as_deref(), config)?.ok_or_else(|| missing_url("broker"))?;
    let database_url = required_database_url(args.connection.database.as_deref(), config)?;
    let previous_url = previous_broker_url(args.previous_broker.as_deref(), config)?;
    let mut settings: Vec<_> = config.and_then(Config::relay_settings).into_iter().collect();
    settings.push(&args.settings);
    let lanes = settings.iter().rev().find_map(|settings| settings.lanes);
    let store_args = args.store.with_config(config).for_relay(lanes);
    // Safe to abort at any point: another relay, or a restart, publishes the remaining events.
    stoppable_child(args.service.parent, ON_INTERRUPT, async |stop| {
        let program = startup::begin(&args.service, true, stop).await?;
        let open = async || {
            let previous_broker = connect_previous(previous_url.as_deref()).await?;
            let database =
                Database::open_for(Purpose::Service, &database_url, &store_args, DatabaseLabel::ONLY).await?;
            Ok((database, previous_broker))
        };
        let Some((database, previous_broker)) = startup::retry(&program, open).await? else {
            return Ok(exit::OK);
        };
        let job = Job {
            broker_url: &broker_url,
            previous_broker,
            settings: &settings,
            recurring: config.map_or(&[], |config| &config.recurring),
            store_args: &store_args,
        };
        let result: Result<(), CommandError> = with_store!(&database, |store| job.run(&program, store).await);
        database.close().await;
        result.map(|()| exit::OK)
    })
    .await
}

async fn connect_previous(url: Option<&str>) -> Result<Option<Arc<dyn Broker>>, CommandError> {
    let Some(url) = url else { return Ok(None) };
    let broker = aftercommit::connect(url).await.map_err(ServiceError::ConnectPrevious);
    broker.map(Some).map_err(startup::failed)
}

struct Job<'a> {
    broker_url: &'a str,
    /// The relay gets it rather than the service, so that it is not ready while it waits, and `--wait` limits that wait.
    previous_broker: Option<Arc<dyn Broker>>,
    /// The later ones take precedence.
    settings: &'a [&'a RelaySettings],
    recurring: &'a [Recurring],
    store_args: &'a StoreArgs,
}

impl Job<'_> {
    async fn run<S: InboxStore + HasOutbox + Clone>(
        self,
        program: &Program,
        store: &S,
    ) -> Result<(), CommandError> {
        let mut relay = report_failures(Relay::new(store.outbox()), self.store_args);
        for (index, settings) in self.settings.iter().enumerate() {
            relay = settings.apply(relay, &self.settings[index + 1..])?;
        }
        relay = self.recurring.iter().cloned().fold(relay, Relay::recurring);
        if let Some(broker) = self.previous_broker {
            relay = relay.previous_broker(broker);
        }
        let service = program.service(store.clone(), self.broker_url).migrate(false).relay_with(|_| relay);
        let beside = async {
            if program.handle().started().await {
                output::err("publishing events; press Ctrl-C to stop");
                report_pauses(program).await;
            }
            Ok::<(), Infallible>(())
        };
        service.run_with(beside).await.map_err(startup::failed)
    }
}

/// Makes a relay print each failed event, with the command that retries it.
pub(crate) fn report_failures<S: OutboxStore>(relay: Relay<S>, store: &StoreArgs) -> Relay<S> {
    let store = store.clone();
    relay.on_failed(move |event| {
        output::warn(format!(
            "event {} failed and remains in the outbox: {}; {}",
            readable(&event.event_id, MAX_FIELD),
            readable(&event.error, MAX_ERROR),
            retry_advice(&event.event_id, &store)
        ));
    })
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

/// Prints when the relay of a started service pauses and resumes, until the shutdown begins.
pub(crate) async fn report_pauses(program: &Program) {
    let stopping = program.handle().stopping();
    let Some(signals) = program.relay_signals() else { return stopping.await };
    tokio::select! {
        () = stopping => {}
        () = report_health_changes(&signals) => {}
    }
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
                Some(reason) => {
                    output::warn(format!("publishing paused: {}: {}", signal.part(), inert(reason)))
                }
                None if known.is_some() => output::err(format!("publishing resumed: {}", signal.part())),
                None => {}
            }
            *known = reason;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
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
