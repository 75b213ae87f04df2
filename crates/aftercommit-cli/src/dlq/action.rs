//! `dlq replay` and `dlq discard`.

use aftercommit::inbox::letters::{DeadLetters, Letter, LettersError, Objection, Replayed, Taken, Taking};
use tokio_util::sync::CancellationToken;

use super::report::Tally;
use super::{failed, inbox, open, unless_stopped};
use crate::args::{ActArgs, ReplayArgs};
use crate::error::CliError;
use crate::output;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Act {
    Replay(Handled),
    Discard,
}

/// What becomes of letters whose messages were handled meanwhile.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Handled {
    Stays,
    Goes,
    IsReplayed,
}

pub(super) async fn replay(args: &ReplayArgs, stop: &CancellationToken) -> Result<u8, CliError> {
    args.act.filter()?;
    let opened = async {
        // Both are looked at before the first is connected to.
        args.database()?;
        inbox::with(open(&args.act.letters).await?, args).await
    };
    let (letters, asked) = unless_stopped(stop, opened).await?;
    if asked.is_none() {
        output::err(
            "nobody is asked what was handled meanwhile: --database says where the consumer's inbox is",
        );
    }
    let handled = match (args.force, args.discard_handled) {
        (true, _) => Handled::IsReplayed,
        (_, true) => Handled::Goes,
        _ => Handled::Stays,
    };
    let done = run(&args.act, &letters, Act::Replay(handled), stop).await;
    if let Some(database) = asked {
        database.close().await;
    }
    done
}

pub(super) async fn discard(args: &ActArgs, stop: &CancellationToken) -> Result<u8, CliError> {
    args.filter()?;
    let letters = unless_stopped(stop, open(&args.letters)).await?;
    run(args, &letters, Act::Discard, stop).await
}

async fn run(
    args: &ActArgs,
    letters: &DeadLetters,
    act: Act,
    stop: &CancellationToken,
) -> Result<u8, CliError> {
    let filter = args.filter()?;
    let mut taking = unless_stopped(stop, async { letters.take(&filter).await.map_err(failed) }).await?;
    let mut tally = Tally::new(args, act);
    let done = each(&mut taking, args.dry_run, act, &mut tally, stop).await;
    let end = taking.end();
    // What was staged is told to the broker now.
    let closed = taking.close().await.map_err(failed);
    Ok(tally.tell(end, done.and(closed).err().as_ref()))
}

async fn each(
    taking: &mut Taking,
    dry_run: bool,
    act: Act,
    tally: &mut Tally<'_>,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    while let Some(taken) = unless_stopped(stop, async { taking.next().await.map_err(failed) }).await? {
        let letter = taken.letter.clone();
        let done = if dry_run { would(taken, act).await } else { does(taken, act).await };
        match done {
            Ok(Done::Acted) => tally.done(&letter),
            Ok(Done::Discarded) => tally.discarded(&letter),
            Ok(Done::Kept(objection)) => tally.kept(&letter, objection),
            Err(error) if error.is_of_one_letter() => tally.failed(&letter, &failed(error)),
            // The next one would fare no better.
            Err(error) => {
                tally.stopped(&letter);
                return Err(failed(error));
            }
        }
    }
    Ok(())
}

/// What became of a letter, or would.
enum Done {
    Acted,
    /// By a replay: its message was handled already.
    Discarded,
    Kept(Objection),
}

async fn does(mut taken: Taken<'_>, act: Act) -> Result<Done, LettersError> {
    let replayed = match act {
        Act::Discard => return taken.discard().await.map(|()| Done::Acted),
        Act::Replay(Handled::Goes) => match taken.objection().await? {
            Some(Objection::Applied) => return taken.discard().await.map(|()| Done::Discarded),
            Some(objection) => return Ok(Done::Kept(objection)),
            // Nobody needs to be asked a second time.
            None => taken.replay_anyway().await?,
        },
        Act::Replay(Handled::IsReplayed) => taken.replay_anyway().await?,
        Act::Replay(Handled::Stays) => taken.replay().await?,
    };
    Ok(match replayed {
        Replayed::Sent(_) => Done::Acted,
        Replayed::Kept(objection) => Done::Kept(objection),
    })
}

async fn would(mut taken: Taken<'_>, act: Act) -> Result<Done, LettersError> {
    let objection = match act {
        Act::Discard | Act::Replay(Handled::IsReplayed) => None,
        Act::Replay(_) => taken.objection().await?,
    };
    Ok(match objection {
        None => Done::Acted,
        Some(Objection::Applied) if act == Act::Replay(Handled::Goes) => Done::Discarded,
        Some(objection) => Done::Kept(objection),
    })
}

impl Act {
    /// What was done, what would be done.
    pub(super) const fn words(self) -> (&'static str, &'static str) {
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
pub(super) fn named(letter: &Letter) -> String {
    let event_type = letter.event_type.as_deref().unwrap_or("-");
    format!("{} ({event_type})", super::format::id(letter))
}
