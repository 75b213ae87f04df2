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

/// What becomes of letters whose messages were handled meanwhile.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfHandled {
    Keep,
    Discard,
    Replay,
}

pub(super) async fn replay(args: &ReplayArgs, stop: &CancellationToken) -> Result<u8, CliError> {
    args.action.filter()?;
    let opened = async {
        // Both are looked at before the first is connected to.
        args.database()?;
        inbox::with(open(&args.action.letters).await?, args).await
    };
    let (letters, database) = unless_stopped(stop, opened).await?;
    if database.is_none() {
        output::err(
            "nobody is asked what was handled meanwhile: --database says where the consumer's inbox is",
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
    // What was staged is told to the broker now.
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
            // The next one would fare no better.
            Err(error) => {
                report.stopped(&letter);
                return Err(failed(error));
            }
        }
    }
    Ok(())
}

/// What became of a letter, or would.
enum Outcome {
    Acted,
    /// By a replay: its message was handled already.
    Discarded,
    Kept(Objection),
}

async fn apply(mut taken: Taken<'_>, action: Action) -> Result<Outcome, LettersError> {
    let replayed = match action {
        Action::Discard => return taken.discard().await.map(|()| Outcome::Acted),
        Action::Replay(IfHandled::Discard) => match taken.objection().await? {
            Some(Objection::Applied) => return taken.discard().await.map(|()| Outcome::Discarded),
            Some(objection) => return Ok(Outcome::Kept(objection)),
            // Nobody needs to be asked a second time.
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
    /// What was done, what would be done.
    pub(super) const fn verbs(self) -> (&'static str, &'static str) {
        match self {
            Self::Replay(_) => ("replayed", "would replay"),
            Self::Discard => ("discarded", "would discard"),
        }
    }
}

/// What to do about it.
pub(super) const fn advice(objection: Objection) -> &'static str {
    match objection {
        Objection::Applied => "its message was handled meanwhile: --discard-handled throws such letters away",
        Objection::Forgotten => {
            "the inbox does not remember so far back, or the letter does not say when it failed: if the message was handled \
             meanwhile, --force has it handled twice"
        }
        _ => {
            "one like it was replayed a moment ago: it has failed again or is a copy; look at it, and run this again"
        }
    }
}

/// What a letter is called in a line.
pub(super) fn label(letter: &Letter) -> String {
    let event_type = letter.event_type.as_deref().unwrap_or("-");
    format!("{} ({event_type})", super::format::id(letter))
}
