//! The program `aftercommit`: a demonstration that survives crashes, crash experiments, migrations, a relay, and what
//! operators need for inboxes, outboxes and dead letters.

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
            let error = CliError::context("starting threads")(error);
            return ExitCode::from(exit::report(&error, command.json(), &[]));
        }
    };
    let code = runtime.block_on(run(command));
    // Whoever interrupted it twice waits for no thread of it.
    runtime.shutdown_background();
    code
}

async fn run(command: Command) -> ExitCode {
    let (json, notes) = (command.json(), command.notes());
    let done = match command {
        Command::Demo(args) => demo::run(args).await,
        Command::Lab(args) => lab::run(args).await,
        Command::Migrate(args) => migrate::run(&args).await,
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

/// The exit code, unless what was asked for could not be written.
fn finish(code: u8) -> ExitCode {
    match output::write_error() {
        Some(error) if code == exit::OK => {
            output::err(format!("error: the standard output cannot be written: {error}"));
            output::err("make room there, or send it somewhere else");
            ExitCode::from(exit::NOT_RUN)
        }
        _ => ExitCode::from(code),
    }
}

/// Help and version, or what is wrong with the command line.
fn report_parse_error(error: &clap::Error) -> ExitCode {
    let code = u8::try_from(error.exit_code()).unwrap_or(exit::USAGE);
    let text = error.render().to_string();
    let redacted = exit::without_passwords(&text);
    // As it is, with its colours, unless it is an error that quotes what nobody shall see.
    if !error.use_stderr() || redacted == text {
        output::record_write(error.print());
    } else {
        output::err(redacted.trim_end());
    }
    if error.use_stderr() && std::env::args_os().any(|word| word == "--json") {
        // Its first paragraph; how it is used is for people.
        let value = redacted.split("\n\n").next().unwrap_or_default().split_whitespace();
        let value = value.collect::<Vec<_>>().join(" ");
        output::out(exit::error_object(value.trim_start_matches("error: "), Some(USAGE_ADVICE), code));
    }
    finish(code)
}

const DEFAULT_FILTER: &str =
    "error,lapin=off,aftercommit_outbox::shipment=off,aftercommit_outbox::silent=info";

/// What a relay warns of has no other way to who runs it.
const RELAY_FILTER: &str = "aftercommit=warn";

/// Errors and destinations that are silent, or what `RUST_LOG` says. The AMQP client is left out: it calls its own farewells
/// errors. So are events that failed, of which `relay` says more.
fn log_to_stderr(command: &Command) {
    use tracing_subscriber::EnvFilter;
    let more = if matches!(command, Command::Relay(_)) { RELAY_FILTER } else { "" };
    let default = || EnvFilter::new(format!("{DEFAULT_FILTER},{more}"));
    let value = std::env::var_os("RUST_LOG").filter(|value| !value.is_empty());
    let filter = match value.map(|value| value.to_str().and_then(|value| EnvFilter::try_new(value).ok())) {
        None => default(),
        Some(Some(filter)) => filter,
        // Its processes would say it again.
        Some(None) if matches!(command, Command::Role) => default(),
        Some(None) => {
            output::err(
                "the variable RUST_LOG is not understood, and passed over: write RUST_LOG=info, or leave it out",
            );
            default()
        }
    };
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr).init();
}
