//! Reports the progress and result of `dlq replay` and `dlq discard`.

use aftercommit::admin::driver::UnreadSource;
use aftercommit::inbox::dead_letters::{DeadLetter, IfHandled, Outcome};
use aftercommit::inbox::driver::dead_letters::{End, Objection, Summary};
use aftercommit_diagnostics::command::CommandError;
use serde_json::{Value, json};

use super::end::{self, Scan};
use super::order::Order;
use super::target::Target;
use super::{failed, unread};
use crate::args::ActionArgs;
use crate::{exit, output};

const UNREAD: &str = "a replayed message is not handled while no instance reads its source";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Replay(IfHandled),
    Discard,
}

impl Action {
    /// The verbs for a real run and for a dry run.
    const fn verbs(self) -> (&'static str, &'static str) {
        match self {
            Self::Replay(_) => ("replayed", "would replay"),
            Self::Discard => ("discarded", "would discard"),
        }
    }
}

pub(super) struct Report<'a> {
    args: &'a ActionArgs,
    target: &'a Target<'a>,
    action: Action,
    /// For `--json`: the dead letters that remain and, in a dry run, those that would be removed. At most 65,535.
    letters: Vec<Value>,
    has_stopped: bool,
    progress: output::Progress,
    pub(super) order: Order,
    pub(super) unread: Vec<UnreadSource>,
    /// Whether a selected message is from one of those sources.
    pub(super) selects_unread: bool,
}

impl<'a> Report<'a> {
    pub(super) fn new(args: &'a ActionArgs, target: &'a Target<'a>, action: Action) -> Self {
        Self {
            args,
            target,
            action,
            letters: Vec::new(),
            has_stopped: false,
            progress: output::Progress::new(),
            order: Order::default(),
            unread: Vec::new(),
            selects_unread: false,
        }
    }

    pub(super) fn record(&mut self, letter: &DeadLetter, outcome: Outcome, summary: &Summary) {
        match outcome {
            Outcome::Replayed => self.replayed(letter),
            Outcome::Discarded if !self.args.dry_run => {}
            Outcome::Discarded => self.line(letter, json!({ "would": "discard" }), "would discard"),
            Outcome::Kept(objection) => {
                self.order.count(objection);
                self.line(
                    letter,
                    json!({ "kept": objection.as_str() }),
                    &format!("kept, {}:", advice(objection)),
                );
            }
            Outcome::Failed(error) => {
                let text = failed(error).to_string();
                self.line(letter, json!({ "error": &text }), &format!("failed, {text}:"));
            }
            // The rest of its batch is only counted.
            _ if std::mem::replace(&mut self.has_stopped, true) => {}
            _ => self.line(letter, json!({ "error": "the run stopped at this dead letter" }), "stopped at"),
        }
        self.progress.report(|| self.totals(summary));
    }

    fn replayed(&mut self, letter: &DeadLetter) {
        let is_overtaken = self.order.count_replayed(letter);
        let order = match is_overtaken {
            Some(true) => " after a newer message of its key:",
            Some(false) | None => "",
        };
        if self.args.dry_run {
            self.line(
                letter,
                json!({ "would": "replay", "overtaken": is_overtaken }),
                &format!("would replay{order}"),
            );
        } else if is_overtaken == Some(true) {
            output::err(format!("replayed{order} {}", label(letter)));
        }
    }

    fn line(&mut self, letter: &DeadLetter, why: Value, text: &str) {
        if !self.args.letters.json {
            return output::out(format!("{text} {}", label(letter)));
        }
        if self.letters.len() >= usize::from(u16::MAX) {
            return;
        }
        let mut object = json!(letter);
        if let (Value::Object(object), Value::Object(why)) = (&mut object, why) {
            object.extend(why);
        }
        self.letters.push(object);
    }

    const fn done(&self, summary: &Summary) -> u64 {
        if matches!(self.action, Action::Discard) { summary.discarded } else { summary.replayed }
    }

    fn totals(&self, summary: &Summary) -> String {
        let (done, would) = self.action.verbs();
        let word = if self.args.dry_run { would } else { done };
        let left = match summary.left {
            left if summary.complete => format!(", left {left}"),
            0 => String::new(),
            left => format!(", left at least {left}"),
        };
        let discarded = match (self.action, summary.discarded) {
            (Action::Discard, _) | (_, 0) => String::new(),
            (_, discarded) => format!(", discarded {discarded} already handled"),
        };
        format!("{word} {}{left}{discarded}", self.done(summary))
    }

    /// Prints the result and returns the exit code.
    pub(super) fn finish(self, summary: &Summary, error: Option<&CommandError>) -> u8 {
        let letters = &self.args.letters;
        let Summary { replayed, discarded, left, end, complete, .. } = *summary;
        let is_missing = error.is_none() && letters.selects_one() && replayed + discarded + left == 0;
        let is_unread = self.selects_unread && replayed > 0;
        let failure = is_missing.then_some(end::missing(complete)).or(is_unread.then_some(UNREAD));
        let code = match error {
            Some(error) => exit::code(error),
            None if left == 0 && end != Some(End::Full) && failure.is_none() => exit::OK,
            None => exit::FAILED,
        };
        if letters.json {
            let totals = json!({
                // For `dlq discard`, the next entry has the same key and overwrites this one.
                "discarded": discarded,
                (self.action.verbs().0): self.done(summary),
                "left": left,
                "dryRun": self.args.dry_run,
                "letters": self.letters,
                "end": end,
                "complete": complete,
                "storage": self.target.storage(),
                "overtaken": self.order.overtaken,
                "maybeOvertaken": self.order.unknown,
                "unreadSources": self.unread,
            });
            output::out(exit::with_result(totals, error, failure, code));
        } else {
            output::out(self.totals(summary));
            failure.into_iter().for_each(output::err);
            unread::warn(&self.unread);
            output::err(Scan { end, complete }.note(self.target));
        }
        if let Some(error) = error {
            exit::print_error(error, &[]);
        }
        code
    }
}

/// Why a dead letter was kept, and what to do about it.
const fn advice(objection: Objection) -> &'static str {
    match objection {
        Objection::Applied => "already handled (--discard-handled discards it)",
        Objection::PartlyApplied => {
            "its inbox record may lack the work (if the work was done, discard it; otherwise delete its row from inbox_messages and replay it)"
        }
        Objection::Unverified => {
            "the application reported success without an inbox record (if its work was done, discard it; otherwise --force sends it again)"
        }
        Objection::Forgotten => {
            "older than the inbox's retention or of unknown age (--force replays it, and may handle it twice)"
        }
        Objection::Blocked => "an earlier dead letter of its key was kept (replay or discard that first)",
        Objection::Overtaken => {
            "a newer message of its key was applied (discard it; --force-overtaken replays it, and may overwrite newer data)"
        }
        Objection::MaybeOvertaken => {
            "a newer message of its key may have been applied (check that, then discard it or replay it with --force-overtaken)"
        }
        _ => "already replayed in this run, so it failed again or is a copy (inspect it, then replay again)",
    }
}

fn label(letter: &DeadLetter) -> String {
    let event_type = letter.event_type.as_deref().unwrap_or("-");
    format!("{} ({event_type})", super::format::id(letter))
}
