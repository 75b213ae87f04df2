//! What became of the letters, told while it goes on and in the end.

use std::time::{Duration, Instant};

use aftercommit::inbox::letters::{End, Letter, Objection};
use serde_json::{Value, json};

use super::action::{Act, advice, named};
use crate::args::ActArgs;
use crate::dlq::{MISSING, end, format};
use crate::error::CliError;
use crate::{exit, output};

/// How often somebody who waits is told that it goes on.
const EVERY: Duration = Duration::from_secs(3);

pub(super) struct Tally<'a> {
    args: &'a ActArgs,
    act: Act,
    done: u64,
    /// Thrown away by a replay.
    discarded: u64,
    /// For programs: those that stay, and in a dry run those that would go. No more of them than may be in hand.
    letters: Vec<Value>,
    left: u64,
    told: Instant,
}

impl<'a> Tally<'a> {
    pub(super) fn new(args: &'a ActArgs, act: Act) -> Self {
        Self { args, act, done: 0, discarded: 0, letters: Vec::new(), left: 0, told: Instant::now() }
    }

    pub(super) fn done(&mut self, letter: &Letter) {
        self.done += 1;
        self.went(letter, self.act.words().1);
    }

    pub(super) fn discarded(&mut self, letter: &Letter) {
        self.discarded += 1;
        self.went(letter, Act::Discard.words().1);
    }

    fn went(&mut self, letter: &Letter, would: &str) {
        if self.args.dry_run {
            self.line(letter, json!({ "would": would.trim_start_matches("would ") }), || would.to_owned());
        }
        if self.told.elapsed() >= EVERY {
            self.told = Instant::now();
            output::err(format!("{}, and it goes on", self.counted()));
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

    /// The run ends with this one.
    pub(super) fn stopped(&mut self, letter: &Letter) {
        self.left += 1;
        self.line(letter, json!({ "error": "the run ended with it" }), || "ended with".to_owned());
    }

    fn line(&mut self, letter: &Letter, why: Value, text: impl FnOnce() -> String) {
        if !self.args.letters.json {
            return output::out(format!("{} {}", text(), named(letter)));
        }
        let mut object = format::object(letter);
        if let (Value::Object(object), Value::Object(why)) = (&mut object, why) {
            object.extend(why);
        }
        self.letters.push(object);
    }

    fn counted(&self) -> String {
        let (done, would) = self.act.words();
        let word = if self.args.dry_run { would } else { done };
        let discarded = match self.discarded {
            0 => String::new(),
            discarded => format!(", discarded {discarded} that were handled meanwhile"),
        };
        format!("{word} {}, left {}{discarded}", self.done, self.left)
    }

    /// The end of it; the exit code.
    pub(super) fn tell(self, end: Option<End>, error: Option<&CliError>) -> u8 {
        let letters = &self.args.letters;
        let is_missing =
            error.is_none() && letters.is_of_one() && self.done + self.discarded + self.left == 0;
        let code = match error {
            Some(error) => exit::code(error),
            None if self.left == 0 && end != Some(End::Full) && !is_missing => exit::OK,
            None => exit::BROKEN,
        };
        let missing = is_missing.then_some(MISSING);
        if letters.json {
            output::out(json!({
                // Told last where it is what was asked for.
                "discarded": self.discarded,
                (self.act.words().0): self.done,
                "left": self.left,
                "dryRun": self.args.dry_run,
                "letters": self.letters,
                "end": end::name(end),
                "error": error.map(CliError::to_string).or(missing.map(str::to_owned)),
                "remedy": error.and_then(CliError::advice),
                "exitCode": code,
            }));
        } else {
            output::out(self.counted());
            missing.into_iter().for_each(output::err);
            output::err(end::note(end, letters));
        }
        if let Some(error) = error {
            exit::say(error, &[]);
        }
        code
    }
}
