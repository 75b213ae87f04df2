//! What became of the events, told while it goes on and in the end.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use aftercommit::core::dead_letter::{MAX_FIELD, readable};
use aftercommit::outbox::admin::Entry;
use serde_json::{Value, json};

use super::action::Act;
use crate::args::outbox::ActArgs;
use crate::error::CliError;
use crate::outbox::format;
use crate::{exit, output, shell};

/// How often somebody who waits is told that it goes on.
const EVERY: Duration = Duration::from_secs(3);

const PENDING: &str = "--pending is for those that wait for their next attempt";

pub(super) struct Tally<'a> {
    args: &'a ActArgs,
    act: Act,
    done: usize,
    /// For programs: those that a dry run means, and those that nobody finds any more.
    events: Vec<Value>,
    /// The next of their aggregates, where nothing else is in their way.
    ahead: HashSet<String>,
    /// What the last one that was retried waits for.
    waits_for: Option<String>,
    told: Instant,
}

impl<'a> Tally<'a> {
    pub(super) fn new(args: &'a ActArgs, act: Act) -> Self {
        let (events, ahead) = (Vec::new(), HashSet::new());
        Self { args, act, done: 0, events, ahead, waits_for: None, told: Instant::now() }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.done == 0
    }

    /// How many more may be done.
    pub(super) fn room(&self) -> usize {
        self.args.limit.map_or(usize::MAX, |limit| limit.saturating_sub(self.done))
    }

    pub(super) fn done(&mut self, entry: &Entry) {
        self.done += 1;
        self.waits_for.clone_from(&entry.waits_for);
        // In the order of writing: whichever was first went before this one.
        let is_first = self.ahead.remove(&entry.id) || entry.waits_for.is_none();
        if let (Act::Discard, true, Some(next)) = (self.act, is_first, &entry.holds_up) {
            self.ahead.insert(next.clone());
        }
        if self.args.dry_run || self.act == Act::Discard {
            self.name(entry);
        }
        if self.told.elapsed() >= EVERY {
            self.told = Instant::now();
            output::err(format!("{}, and it goes on", self.counted()));
        }
    }

    fn name(&mut self, entry: &Entry) {
        if self.args.events.json {
            self.events.push(format::object(entry));
        } else {
            output::out(format!("{} {}", self.word(), format::named(entry)));
        }
    }

    const fn word(&self) -> &'static str {
        let (done, would) = self.act.words();
        if self.args.dry_run { would } else { done }
    }

    fn counted(&self) -> String {
        format!("{} {}", self.word(), self.done)
    }

    /// The command that shows what is left.
    fn list(&self) -> String {
        shell::outbox(self.args.events.schema.as_deref(), "list")
    }

    /// The end of it; the exit code. `nothing` says why the one that was named was left.
    pub(super) fn tell(self, error: Option<&CliError>, nothing: Option<String>) -> u8 {
        let code = match (error, &nothing) {
            (Some(error), _) => exit::code(error),
            (None, Some(_)) => exit::BROKEN,
            (None, None) => exit::OK,
        };
        let is_at_limit = self.room() == 0;
        if self.args.events.json {
            output::out(json!({
                (self.act.words().0): self.done,
                "dryRun": self.args.dry_run,
                "events": self.events,
                "aggregatesAhead": self.ahead.len(),
                "end": is_at_limit.then_some("limit"),
                "error": error.map(CliError::to_string).or(nothing),
                "remedy": error.and_then(CliError::advice),
                "exitCode": code,
            }));
        } else {
            output::out(self.counted());
            nothing.into_iter().chain(self.follows()).for_each(output::err);
            if code == exit::OK && self.is_empty() {
                output::err(format!(
                    "none of those that are meant waits for that: {} says what became of them",
                    self.list()
                ));
                if self.act == Act::Retry {
                    output::err(PENDING);
                }
            }
            if is_at_limit {
                output::err("stopped at the limit: there may be more (--limit)");
            }
        }
        if let Some(error) = error {
            exit::say(error, &[]);
        }
        code
    }

    /// What happens now, by itself or not.
    fn follows(&self) -> Option<String> {
        if self.args.dry_run || self.is_empty() {
            return None;
        }
        let field = |id: &String| readable(id, MAX_FIELD);
        match (self.act, self.ahead.iter().next(), &self.waits_for) {
            (Act::Retry, _, Some(earlier)) if self.done == 1 => Some(format!(
                "it is behind {}, an earlier event of its aggregate: where order is kept it waits until that one has left or is \
                 discarded",
                field(earlier)
            )),
            (Act::Retry, ..) => {
                Some(format!("a relay sends them now, if one runs; what fails again is in {}", self.list()))
            }
            (Act::Discard, Some(next), _) if self.ahead.len() == 1 => {
                Some(format!("the next event of its aggregate goes ahead now: {}", field(next)))
            }
            (Act::Discard, Some(_), _) => {
                Some(format!("the next events of {} aggregates go ahead now", self.ahead.len()))
            }
            (Act::Discard, None, _) => None,
        }
    }
}
