//! The `aftercommit` program: migrations, a relay, operator commands for inboxes, outboxes and dead letters, a demo and
//! crash experiments.

mod args;
mod database;
mod demo;
mod dlq;
mod error;
mod exit;
mod inbox;
mod interrupt;
mod lab;
mod message;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod migrate;
mod outbox;
mod output;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod reconcile;
mod relay;
mod shell;
mod table;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use args::{Args, Command, InboxCommand};
use error::{CliError, USAGE_ADVICE};

fn main() -> ExitCode {
    let command = match Args::try_parse() {
        Ok(args) => args.command,
        Err(error) => return report_parse_error(&error),
    };
    log_to_stderr(&command);
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => {
            let error = CliError::context("failed to start the async runtime")(error);
            return ExitCode::from(exit::report(&error, command.json(), &[]));
        }
    };
    let code = runtime.block_on(run(command));
    // After a second interrupt, the process must not wait for blocked threads.
    runtime.shutdown_background();
    code
}

async fn run(command: Command) -> ExitCode {
    let (json, notes) = (command.json(), command.notes());
    let done = match command {
        Command::Demo(args) => demo::run(args).await,
        Command::Lab(args) => lab::run(args).await,
        #[cfg(any(feature = "postgres", feature = "sqlite"))]
        Command::Migrate(args) => migrate::run(&args).await,
        #[cfg(not(any(feature = "postgres", feature = "sqlite")))]
        Command::Migrate(args) => args.database().and(Err(CliError::NotCompiled(vec!["postgres", "sqlite"]))),
        Command::Relay(args) => relay::run(&args).await,
        Command::Dlq(args) => dlq::run(args.command).await,
        Command::Outbox(args) => outbox::run(&args.command).await,
        Command::Inbox(args) => match args.command {
            InboxCommand::Records(command) => inbox::run(&command).await,
            #[cfg(any(feature = "postgres", feature = "sqlite"))]
            InboxCommand::Reconcile(args) => reconcile::run(&args).await,
            #[cfg(not(any(feature = "postgres", feature = "sqlite")))]
            InboxCommand::Reconcile(_) => Err(CliError::NotCompiled(vec!["postgres", "sqlite"])),
        },
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Args::command(), "aftercommit", &mut script);
            output::out(String::from_utf8_lossy(&script).trim_end());
            Ok(exit::OK)
        }
        Command::Role => return lab::role().await,
    };
    let code = done.unwrap_or_else(|error| exit::report(&error, json, &notes));
    finish(code)
}

/// Turns success into a failure if the output could not be written.
fn finish(code: u8) -> ExitCode {
    match output::write_error() {
        Some(error) if code == exit::OK => {
            output::err(format!("error: failed to write to stdout: {error}"));
            output::err("free space there, or redirect the output elsewhere");
            ExitCode::from(exit::NOT_RUN)
        }
        _ => ExitCode::from(code),
    }
}

/// Prints the help, the version or a usage error.
fn report_parse_error(error: &clap::Error) -> ExitCode {
    let code = u8::try_from(error.exit_code()).unwrap_or(exit::USAGE);
    let text = error.render().to_string();
    let redacted = exit::without_passwords(&text);
    // Let clap print, with colours, unless the error quotes a password.
    if !error.use_stderr() || redacted == text {
        output::record_write(error.print());
    } else {
        output::err(redacted.trim_end());
    }
    if error.use_stderr() && std::env::args_os().any(|word| word == "--json") {
        // Only the first paragraph; the rest is the usage text.
        let words = redacted.split("\n\n").next().unwrap_or_default().split_whitespace();
        let message = words.collect::<Vec<_>>().join(" ");
        output::out(exit::error_object(message.trim_start_matches("error: "), Some(USAGE_ADVICE), code));
    }
    finish(code)
}

const DEFAULT_FILTER: &str = "error,lapin=off,aftercommit_outbox::shipment=off,aftercommit_outbox::silent=info,aftercommit_sql::url=warn";

/// The log is the only way that a relay's warnings reach the operator.
const RELAY_FILTER: &str = "aftercommit=warn";

/// Logs errors, stalled destinations and warnings about a database URL, unless `RUST_LOG` is set. By default lapin is off because it logs intentional
/// disconnects as errors, and so are failed events, which `relay` prints in more detail.
fn log_to_stderr(command: &Command) {
    use tracing_subscriber::EnvFilter;
    let more = if matches!(command, Command::Relay(_)) { RELAY_FILTER } else { "" };
    let default = || EnvFilter::new(format!("{DEFAULT_FILTER},{more}"));
    let value = std::env::var_os("RUST_LOG").filter(|value| !value.is_empty());
    let filter = match value.map(|value| value.to_str().and_then(|value| EnvFilter::try_new(value).ok())) {
        None => default(),
        Some(Some(filter)) => filter,
        // The parent process has already warned.
        Some(None) if matches!(command, Command::Role) => default(),
        Some(None) => {
            output::err("ignoring the invalid filter in RUST_LOG; use, for example, RUST_LOG=info");
            default()
        }
    };
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr).init();
}
