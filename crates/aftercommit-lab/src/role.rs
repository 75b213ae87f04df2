//! The child processes of a run: producers, relay, consumer and lease holder.

mod acker;
mod assignment;
mod broker;
mod consumer;
mod holder;
mod journal;
mod naive;
mod placer;
mod producer;
mod relay;
mod source;

use std::io::{BufRead, Read};
use std::process::ExitCode;

use aftercommit_diagnostics::command::CommandError;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use crate::error::{doing, failed};

pub(crate) use assignment::{Assignment, Consume, Method, Placing, Role};
pub(crate) use journal::{CRASH_EXIT_CODE, now, snapshot};

const FAILURE_EXIT_CODE: u8 = 3;

/// The entry point of a run's child processes.
///
/// Reads an assignment from stdin, performs it and writes one log line per event. Shuts down gracefully on SIGTERM, and
/// on EOF on stdin, which means that the lab has died.
///
/// # Cancel safety
/// A dropped future leaves the assignment unfinished.
pub async fn run() -> ExitCode {
    match execute().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            if let Some(advice) = error.advice() {
                eprintln!("{advice}");
            }
            ExitCode::from(FAILURE_EXIT_CODE)
        }
    }
}

async fn execute() -> Result<(), CommandError> {
    let mut terminate = signal(SignalKind::terminate()).map_err(doing("installing the SIGTERM handler"))?;
    let (first_line, ended) = input();
    let text = first_line.await.map_err(doing("reading the assignment"))?;
    // The parser's error could quote the input, which contains passwords.
    let assignment: Assignment = serde_json::from_str(&text)
        .map_err(|_| failed("this is started by the lab, which sends its assignment on stdin"))?;
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = ended => {}
        }
    };
    let ctx = &assignment.ctx;
    match assignment.role {
        Role::Producer { sends, at_once } => unless_stopped(producer::run(ctx, sends, at_once), stop).await,
        Role::Placer(role) => unless_stopped(placer::run(ctx, role), stop).await,
        Role::Relay { crashes } => unless_stopped(relay::run(ctx, crashes), stop).await,
        Role::Consumer(role) => consumer::run(ctx, role, stop).await,
        Role::Holder { is_fenced } => holder::run(ctx, is_fenced, stop).await,
    }
}

/// For a role that ends by itself. It is stopped only when the run is abandoned, and its data deleted.
async fn unless_stopped(
    role: impl Future<Output = Result<(), CommandError>>,
    stop: impl Future<Output = ()>,
) -> Result<(), CommandError> {
    tokio::select! {
        done = role => done,
        () = stop => Err(CommandError::Interrupted),
    }
}

/// Returns futures for the first line of stdin and for its EOF. Uses a dedicated thread, because tokio's shutdown would
/// wait for a blocked read.
fn input() -> (oneshot::Receiver<String>, oneshot::Receiver<()>) {
    let (send_line, first_line) = oneshot::channel();
    let (end, ended) = oneshot::channel::<()>();
    std::thread::spawn(move || {
        // Dropped when the thread exits, even by a panic.
        let _end = end;
        let mut input = std::io::stdin().lock();
        let mut text = String::new();
        if input.read_line(&mut text).is_ok() && send_line.send(text).is_ok() {
            let mut byte = [0];
            while input.read(&mut byte).is_ok_and(|read| read > 0) {}
        }
    });
    (first_line, ended)
}
