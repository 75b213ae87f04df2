//! The `aftercommit` program: a consumer, a publisher, a relay, migrations, operator commands for inboxes, outboxes and
//! dead letters, a web console, a demo and crash experiments.
#![cfg_attr(
    not(all(feature = "config", feature = "console", feature = "endpoints", feature = "_database")),
    allow(unused, reason = "without these features, some commands only report that they need them")
)]

mod args;
mod audit;
mod config;
#[cfg(feature = "console")]
mod console;
#[cfg(feature = "_database")]
mod consume;
mod consumer;
mod database;
mod demo;
mod dlq;
mod doctor;
mod erase;
mod exit;
mod inbox;
#[cfg(feature = "_database")]
mod init;
mod interrupt;
mod lab;
mod logging;
#[cfg(test)]
mod manual;
mod message;
#[cfg(feature = "_database")]
mod migrate;
#[cfg(feature = "_database")]
mod mirror;
mod outbox;
mod output;
mod publish;
#[cfg(feature = "_database")]
mod reconcile;
mod relay;
mod samples;
mod shell;
mod startup;
mod status;
mod table;
mod telemetry;

use std::process::ExitCode;

use aftercommit_diagnostics::command::{CommandError, USAGE_ADVICE};
use clap::{CommandFactory, Parser};

use args::{Args, Command, InboxCommand};

/// A message is allocated on one thread and freed on another, which is slow with glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let command = match Args::try_parse() {
        Ok(args) => args.command,
        Err(error) => return report_parse_error(&error),
    };
    let exporter = match logging::init(&command) {
        Ok(exporter) => exporter,
        Err(error) => return ExitCode::from(exit::report(&error, false, &[])),
    };
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => {
            let error = CommandError::context("failed to start the async runtime")(error);
            return ExitCode::from(exit::report(&error, command.json(), &[]));
        }
    };
    let code = runtime.block_on(run(command));
    // After a second interrupt, the process must not wait for blocked threads.
    runtime.shutdown_background();
    if let Some(exporter) = exporter.filter(|_| code != ExitCode::from(exit::INTERRUPTED)) {
        exporter.flush();
    }
    code
}

async fn run(command: Command) -> ExitCode {
    let (json, notes) = (command.json(), command.notes());
    let done = match command {
        Command::Demo(args) => demo::run(args).await,
        Command::Lab(args) => lab::run(args).await,
        #[cfg(feature = "_database")]
        Command::Migrate(args) => migrate::run(&args).await,
        #[cfg(not(feature = "_database"))]
        Command::Migrate(args) => {
            args.connection().resolve().and(Err(CommandError::NotCompiled(database::FEATURES.into())))
        }
        #[cfg(feature = "_database")]
        Command::Consume(args) => consume::run(&args).await,
        #[cfg(not(feature = "_database"))]
        Command::Consume(_) | Command::Init(_) | Command::Mirror(_) => {
            Err(CommandError::NotCompiled(database::FEATURES.into()))
        }
        #[cfg(feature = "_database")]
        Command::Init(args) => init::run(args).await,
        #[cfg(feature = "_database")]
        Command::Mirror(args) => mirror::run(&args.command).await,
        Command::Consumer(args) => consumer::run(&args.command).await,
        #[cfg(feature = "console")]
        Command::Console(args) => console::run(&args).await,
        #[cfg(not(feature = "console"))]
        Command::Console(_) => Err(CommandError::NotCompiled(vec!["console"])),
        Command::Status(args) => status::run(&args).await,
        Command::Erase(args) => erase::run(&args).await,
        Command::Audit(args) => audit::run(&args).await,
        Command::Publish(args) => publish::run(&args).await,
        Command::Doctor(args) => doctor::run(&args).await,
        Command::Relay(args) => relay::run(&args).await,
        Command::Dlq(args) => dlq::run(args.command).await,
        Command::Outbox(args) => outbox::run(args.command).await,
        Command::Inbox(args) => match args.command {
            InboxCommand::Records(command) => inbox::run(command).await,
            #[cfg(feature = "_database")]
            InboxCommand::Reconcile(args) => reconcile::run(args).await,
            #[cfg(not(feature = "_database"))]
            InboxCommand::Reconcile(_) => Err(CommandError::NotCompiled(database::FEATURES.into())),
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
