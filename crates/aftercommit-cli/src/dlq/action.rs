//! `dlq replay` and `dlq discard`.

use aftercommit::inbox::letters::{DeadLetters, Letter, LettersError, Objection, Replayed, Taken, Taking};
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

/// What a replay does with a dead letter whose message was already handled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfHandled {
    Keep,
    Discard,
    Replay,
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
    let mut taking = unless_stopped(stop, async { letters.take(&filter).await.map_err(failed) }).await?;
    let mut report = Report::new(args, action);
    let done = process(&mut taking, args.dry_run, action, &mut report, stop).await;
    let end = taking.end();
    // Closing flushes the staged acknowledgements.
    let closed = taking.close().await.map_err(failed);
    Ok(report.finish(end, done.and(closed).err().as_ref()))
}

async fn process(
    taking: &mut Taking,
    dry_run: bool,
    action: Action,
    report: &mut Report<'_>,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    while let Some(taken) = unless_stopped(stop, async { taking.next().await.map_err(failed) }).await? {
        let letter = taken.letter.clone();
        let done = if dry_run { simulate(taken, action).await } else { apply(taken, action).await };
        match done {
            Ok(Outcome::Acted) => report.done(&letter),
            Ok(Outcome::Discarded) => report.discarded(&letter),
            Ok(Outcome::Kept(objection)) => report.kept(&letter, objection),
            Err(error) if error.is_of_one_letter() => report.failed(&letter, &failed(error)),
            // The error is not specific to this dead letter, so the next one would fail too.
            Err(error) => {
                report.stopped(&letter);
                return Err(failed(error));
            }
        }
    }
    Ok(())
}

/// What happened to a dead letter, or would happen in a dry run.
enum Outcome {
    Acted,
    /// Discarded by a replay, because its message was already handled.
    Discarded,
    Kept(Objection),
}

async fn apply(mut taken: Taken<'_>, action: Action) -> Result<Outcome, LettersError> {
    let replayed = match action {
        Action::Discard => return taken.discard().await.map(|()| Outcome::Acted),
        Action::Replay(IfHandled::Discard) => match taken.objection().await? {
            Some(Objection::Applied) => return taken.discard().await.map(|()| Outcome::Discarded),
            Some(objection) => return Ok(Outcome::Kept(objection)),
            // The inbox was just checked.
            None => taken.replay_anyway().await?,
        },
        Action::Replay(IfHandled::Replay) => taken.replay_anyway().await?,
        Action::Replay(IfHandled::Keep) => taken.replay().await?,
    };
    Ok(match replayed {
        Replayed::Sent(_) => Outcome::Acted,
        Replayed::Kept(objection) => Outcome::Kept(objection),
    })
}

async fn simulate(mut taken: Taken<'_>, action: Action) -> Result<Outcome, LettersError> {
    let objection = match action {
        Action::Discard | Action::Replay(IfHandled::Replay) => None,
        Action::Replay(_) => taken.objection().await?,
    };
    Ok(match objection {
        None => Outcome::Acted,
        Some(Objection::Applied) if action == Action::Replay(IfHandled::Discard) => Outcome::Discarded,
        Some(objection) => Outcome::Kept(objection),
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
        _ => "already replayed in this run, so it failed again or is a copy (inspect it, then replay again)",
    }
}

pub(super) fn label(letter: &Letter) -> String {
    let event_type = letter.event_type.as_deref().unwrap_or("-");
    format!("{} ({event_type})", super::format::id(letter))
}
