//! Reports the progress and result of `dlq replay` and `dlq discard`.

use std::time::{Duration, Instant};

use aftercommit::inbox::letters::{End, Letter, Objection};
use serde_json::{Value, json};

use super::action::{Action, advice, label};
use crate::args::ActionArgs;
use crate::dlq::{NOT_FOUND, end, format};
use crate::error::CliError;
use crate::{exit, output};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct Report<'a> {
    args: &'a ActionArgs,
    action: Action,
    done: u64,
    /// Discarded by a replay.
    discarded: u64,
    /// For `--json`: the dead letters that remain and, in a dry run, those that would be removed. Bounded by
    /// `--look-at`.
    letters: Vec<Value>,
    left: u64,
    last_progress: Instant,
}

impl<'a> Report<'a> {
    pub(super) fn new(args: &'a ActionArgs, action: Action) -> Self {
        Self {
            args,
            action,
            done: 0,
            discarded: 0,
            letters: Vec::new(),
            left: 0,
            last_progress: Instant::now(),
        }
    }

    pub(super) fn done(&mut self, letter: &Letter) {
        self.done += 1;
        self.record_removal(letter, self.action.verbs().1);
    }

    pub(super) fn discarded(&mut self, letter: &Letter) {
        self.discarded += 1;
        self.record_removal(letter, Action::Discard.verbs().1);
    }

    fn record_removal(&mut self, letter: &Letter, would: &str) {
        if self.args.dry_run {
            self.line(letter, json!({ "would": would.trim_start_matches("would ") }), || would.to_owned());
        }
        if self.last_progress.elapsed() >= PROGRESS_INTERVAL {
            self.last_progress = Instant::now();
            output::err(format!("{} so far", self.summary()));
        }
    }

    pub(super) fn kept(&mut self, letter: &Letter, objection: Objection) {
        self.left += 1;
        let why = json!({ "kept": objection.as_str() });
        self.line(letter, why, || format!("kept, {}:", advice(objection)));
    }

    pub(super) fn failed(&mut self, letter: &Letter, error: &CliError) {
        self.left += 1;
        let text = error.to_string();
        self.line(letter, json!({ "error": &text }), || format!("failed, {text}:"));
    }

    /// Records the dead letter whose error ends the run.
    pub(super) fn stopped(&mut self, letter: &Letter) {
        self.left += 1;
        self.line(letter, json!({ "error": "the run stopped at this dead letter" }), || {
            "stopped at".to_owned()
        });
    }

    fn line(&mut self, letter: &Letter, why: Value, text: impl FnOnce() -> String) {
        if !self.args.letters.json {
            return output::out(format!("{} {}", text(), label(letter)));
        }
        let mut object = format::object(letter);
        if let (Value::Object(object), Value::Object(why)) = (&mut object, why) {
            object.extend(why);
        }
        self.letters.push(object);
    }

    fn summary(&self) -> String {
        let (done, would) = self.action.verbs();
        let word = if self.args.dry_run { would } else { done };
        let discarded = match self.discarded {
            0 => String::new(),
            discarded => format!(", discarded {discarded} already handled"),
        };
        format!("{word} {}, left {}{discarded}", self.done, self.left)
    }

    /// Prints the result and returns the exit code.
    pub(super) fn finish(self, end: Option<End>, error: Option<&CliError>) -> u8 {
        let letters = &self.args.letters;
        let is_missing =
            error.is_none() && letters.selects_one() && self.done + self.discarded + self.left == 0;
        let code = match error {
            Some(error) => exit::code(error),
            None if self.left == 0 && end != Some(End::Full) && !is_missing => exit::OK,
            None => exit::FAILED,
        };
        let missing = is_missing.then_some(NOT_FOUND);
        if letters.json {
            output::out(json!({
                // For `dlq discard`, the next entry has the same key and overwrites this one.
                "discarded": self.discarded,
                (self.action.verbs().0): self.done,
                "left": self.left,
                "dryRun": self.args.dry_run,
                "letters": self.letters,
                "end": end::name(end),
                "error": error.map(CliError::to_string).or(missing.map(str::to_owned)),
                "remedy": error.and_then(CliError::advice),
                "exitCode": code,
            }));
        } else {
            output::out(self.summary());
            missing.into_iter().for_each(output::err);
            output::err(end::note(end, letters));
        }
        if let Some(error) = error {
            exit::print_error(error, &[]);
        }
        code
    }
}
