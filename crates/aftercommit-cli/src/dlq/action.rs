//! `dlq replay` and `dlq discard`.

use aftercommit::inbox::letters::{Bulk, DeadLetters, IfHandled, Incomplete, Letter, Objection};
use tokio_util::sync::CancellationToken;

use super::report::Report;
use super::{failed, inbox, open, unless_stopped};
use crate::args::{ActionArgs, ReplayArgs};
use crate::error::CliError;
use crate::output;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Replay(IfHandled),
    Discard,
}

pub(super) async fn replay(args: &ReplayArgs, stop: &CancellationToken) -> Result<u8, CliError> {
    args.action.filter()?;
    let opened = async {
        // Validate both URLs before connecting to either.
        args.database()?;
        inbox::with(open(&args.action.letters).await?, args).await
    };
    let (letters, database) = unless_stopped(stop, opened).await?;
    if database.is_none() {
        output::err(
            "not checking for messages that were already handled; pass --database to check the consumer's inbox",
        );
    }
    let handled = match (args.force, args.discard_handled) {
        (true, _) => IfHandled::Replay,
        (_, true) => IfHandled::Discard,
        _ => IfHandled::Keep,
    };
    let done = run(&args.action, &letters, Action::Replay(handled), stop).await;
    if let Some(database) = database {
        database.close().await;
    }
    done
}

pub(super) async fn discard(args: &ActionArgs, stop: &CancellationToken) -> Result<u8, CliError> {
    args.filter()?;
    let letters = unless_stopped(stop, open(&args.letters)).await?;
    run(args, &letters, Action::Discard, stop).await
}

async fn run(
    args: &ActionArgs,
    letters: &DeadLetters,
    action: Action,
    stop: &CancellationToken,
) -> Result<u8, CliError> {
    let filter = args.filter()?;
    let bulk = match action {
        Action::Replay(if_handled) => Bulk::replay().if_handled(if_handled),
        Action::Discard => Bulk::discard(),
    };
    let bulk = bulk.dry_run(args.dry_run).stop_on(stop.clone());
    let taking = unless_stopped(stop, async { letters.take(&filter).await.map_err(failed) }).await?;
    let mut report = Report::new(args, action);
    let ran = taking.run(&bulk, |letter, outcome, summary| report.record(letter, outcome, summary)).await;
    Ok(match ran {
        Ok(summary) => report.finish(&summary, summary.end.is_none().then_some(&CliError::Interrupted)),
        Err(Incomplete { summary, error, .. }) => report.finish(&summary, Some(&failed(error))),
    })
}

impl Action {
    /// The verbs for a real run and for a dry run.
    pub(super) const fn verbs(self) -> (&'static str, &'static str) {
        match self {
            Self::Replay(_) => ("replayed", "would replay"),
            Self::Discard => ("discarded", "would discard"),
        }
    }
}

/// Why a dead letter was kept, and what to do about it.
pub(super) const fn advice(objection: Objection) -> &'static str {
    match objection {
        Objection::Applied => "already handled (--discard-handled discards it)",
        Objection::Forgotten => {
            "older than the inbox's retention or of unknown age (--force replays it, and may handle it twice)"
        }
        Objection::Blocked => "an earlier dead letter of its key was kept (replay or discard that first)",
        _ => "already replayed in this run, so it failed again or is a copy (inspect it, then replay again)",
    }
}

pub(super) fn label(letter: &Letter) -> String {
    let event_type = letter.event_type.as_deref().unwrap_or("-");
    format!("{} ({event_type})", super::format::id(letter))
}
