//! Sending the events of an outbox until somebody ends it.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::Broker;
use aftercommit::core::Signal;
use aftercommit::core::dead_letter::{MAX_ERROR, MAX_FIELD, readable};
use aftercommit::outbox::{OutboxStore, Relay, RelayError};
use aftercommit_diagnostics::shell_quote;
use tokio_util::sync::CancellationToken;

use crate::args::RelayArgs;
use crate::error::CliError;
use crate::interrupt::interrupted;
use crate::{exit, output, shell};

const ON_INTERRUPT: &str = "claiming no more and finishing what is on its way";
/// What is wrong is in the error's text, with what to do; but that speaks to programs.
pub(crate) const TABLES_ADVICE: &str = "do what the error says. Where tables are missing: is that the producing service's database, with the schema \
    that it uses (--schema NAME)? `aftercommit migrate` makes them";

pub(crate) async fn run(args: &RelayArgs) -> Result<u8, CliError> {
    let (broker, database) = (args.broker()?, args.database()?);
    let mut interrupted = interrupted(ON_INTERRUPT)?;
    let stop = CancellationToken::new();
    let twice = async {
        interrupted().await;
        stop.cancel();
        interrupted().await;
    };
    let relaying = async {
        let broker = aftercommit::connect(&broker).await;
        let broker = broker.map_err(CliError::context("connecting to the broker"))?;
        if database.starts_with("sqlite:") {
            sqlite(args, &database, broker, &stop).await
        } else {
            postgres(args, &database, broker, &stop).await
        }
    };
    // Ended at any point, it leaves events that another relay sends, or this one later.
    tokio::select! {
        done = relaying => done.map(|()| exit::OK),
        () = twice => Err(CliError::Interrupted),
    }
}

async fn relay<S: OutboxStore>(
    args: &RelayArgs,
    outbox: S,
    broker: Arc<dyn Broker>,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    let schema = args.schema.clone();
    let mut relay = args.configure(Relay::new(outbox))?.on_failed(move |event| {
        output::err(format!(
            "the event {} failed and stays in the outbox: {}; {}",
            readable(&event.event_id, MAX_FIELD),
            readable(&event.error, MAX_ERROR),
            retry_advice(&event.event_id, schema.as_deref())
        ));
    });
    if let Some(consumer) = args.subscription()? {
        relay = relay.reaching(consumer);
    }
    let running = relay.start(broker).await.map_err(failed)?;
    output::err("sending events; Ctrl-C ends it");
    let signals = running.signals().to_vec();
    let until = async {
        tokio::select! {
            () = stop.cancelled() => {}
            () = report_health_changes(&signals) => {}
        }
    };
    running.until(until).await.map_err(failed)
}

/// What to do about an event that failed. Whoever writes events chooses their ids, and an operator pastes this into a shell.
fn retry_advice(id: &str, schema: Option<&str>) -> String {
    if id.chars().any(char::is_control) {
        return format!("{} has it", shell::outbox(schema, "list --status failed"));
    }
    let option = if id.starts_with('-') { "--id=" } else { "--id " };
    let retry = shell::outbox(schema, &format!("retry {option}{}", shell_quote(id)));
    format!("{retry} sends it again once that is mended")
}

/// Says when something does not work any more, and when it does again. Never ends.
async fn report_health_changes(signals: &[Signal]) {
    let mut known = vec![None; signals.len()];
    loop {
        for (signal, known) in signals.iter().zip(&mut known) {
            let reason = signal.reason();
            match &reason {
                // Its words may change with each try.
                Some(_) if known.is_some() => continue,
                Some(reason) => output::err(format!("no events leave now: {}: {reason}", signal.part())),
                None if known.is_some() => {
                    output::err(format!("events leave again: {} works", signal.part()))
                }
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
    let options = crate::database::postgres_options(args.schema.as_deref())?;
    let inbox = PgInbox::connect_with(url, options).await;
    let inbox = inbox.map_err(CliError::context("connecting to the database"))?;
    relay(args, inbox.outbox(), broker, stop).await
}

#[cfg(feature = "sqlite")]
async fn sqlite(
    args: &RelayArgs,
    url: &str,
    broker: Arc<dyn Broker>,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    use aftercommit::sql::{SqliteInbox, SqliteInboxOptions, sqlite_file};
    if args.schema.is_some() {
        return Err(CliError::Usage("SQLite has no schemas: leave --schema out".to_owned()));
    }
    let path = sqlite_file(url)?;
    if !path.exists() {
        let what = format!("there is no file {}", path.display());
        return Err(CliError::failed(what, TABLES_ADVICE));
    }
    let inbox = SqliteInbox::open(path, SqliteInboxOptions::default()).await;
    let inbox = inbox.map_err(CliError::context("opening the database"))?;
    let done = relay(args, inbox.outbox(), broker, stop).await;
    // The last one to leave takes the write-ahead log along.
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
        assert!(retry_advice("evt-17", None).starts_with("`aftercommit outbox retry --id evt-17` "));
        assert!(
            retry_advice("-x", Some("shop")).starts_with("`aftercommit outbox retry --schema shop --id=-x` ")
        );
        assert!(retry_advice("it's $(rm x)", None).contains(r"--id 'it'\''s $(rm x)'`"));
        assert_eq!(retry_advice("a\nb", None), "`aftercommit outbox list --status failed` has it");
    }
}
