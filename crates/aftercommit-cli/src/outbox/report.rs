//! What became of the events, told while it goes on and in the end.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use aftercommit::core::dead_letter::{MAX_FIELD, readable};
use aftercommit::outbox::admin::Entry;
use serde_json::{Value, json};

use super::action::Action;
use crate::args::outbox::ActionArgs;
use crate::error::CliError;
use crate::outbox::format;
use crate::{exit, output, shell};

/// How often somebody who waits is told that it goes on.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

const PENDING_ADVICE: &str = "--pending is for those that wait for their next attempt";

pub(super) struct Report<'a> {
    args: &'a ActionArgs,
    action: Action,
    done: usize,
    /// For programs: those that a dry run means, and those that nobody finds any more.
    events: Vec<Value>,
    /// The next of their aggregates, where nothing else is in their way.
    unblocked: HashSet<String>,
    /// What the last one that was retried waits for.
    waits_for: Option<String>,
    last_progress: Instant,
}

impl<'a> Report<'a> {
    pub(super) fn new(args: &'a ActionArgs, action: Action) -> Self {
        let (events, unblocked) = (Vec::new(), HashSet::new());
        Self { args, action, done: 0, events, unblocked, waits_for: None, last_progress: Instant::now() }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.done == 0
    }

    /// How many more may be done.
    pub(super) fn remaining(&self) -> usize {
        self.args.limit.map_or(usize::MAX, |limit| limit.saturating_sub(self.done))
    }

    pub(super) fn done(&mut self, entry: &Entry) {
        self.done += 1;
        self.waits_for.clone_from(&entry.waits_for);
        // In the order of writing: whichever was first went before this one.
        let is_first = self.unblocked.remove(&entry.id) || entry.waits_for.is_none();
        if let (Action::Discard, true, Some(next)) = (self.action, is_first, &entry.holds_up) {
            self.unblocked.insert(next.clone());
        }
        if self.args.dry_run || self.action == Action::Discard {
            self.record(entry);
        }
        if self.last_progress.elapsed() >= PROGRESS_INTERVAL {
            self.last_progress = Instant::now();
            output::err(format!("{}, and it goes on", self.summary()));
        }
    }

    fn record(&mut self, entry: &Entry) {
        if self.args.events.json {
            self.events.push(format::object(entry));
        } else {
            output::out(format!("{} {}", self.verb(), format::label(entry)));
        }
    }

    const fn verb(&self) -> &'static str {
        let (done, would) = self.action.verbs();
        if self.args.dry_run { would } else { done }
    }

    fn summary(&self) -> String {
        format!("{} {}", self.verb(), self.done)
    }

    /// The command that shows what is left.
    fn list(&self) -> String {
        shell::outbox(self.args.events.schema.as_deref(), "list")
    }

    /// The end of it; the exit code. `skip_reason` says why the one that was named was left.
    pub(super) fn finish(self, error: Option<&CliError>, skip_reason: Option<String>) -> u8 {
        let code = match (error, &skip_reason) {
            (Some(error), _) => exit::code(error),
            (None, Some(_)) => exit::FAILED,
            (None, None) => exit::OK,
        };
        let is_at_limit = self.remaining() == 0;
        if self.args.events.json {
            output::out(json!({
                (self.action.verbs().0): self.done,
                "dryRun": self.args.dry_run,
                "events": self.events,
                "aggregatesAhead": self.unblocked.len(),
                "end": is_at_limit.then_some("limit"),
                "error": error.map(CliError::to_string).or(skip_reason),
                "remedy": error.and_then(CliError::advice),
                "exitCode": code,
            }));
        } else {
            output::out(self.summary());
            skip_reason.into_iter().chain(self.next_steps()).for_each(output::err);
            if code == exit::OK && self.is_empty() {
                output::err(format!(
                    "none of those that are meant waits for that: {} says what became of them",
                    self.list()
                ));
                if self.action == Action::Retry {
                    output::err(PENDING_ADVICE);
                }
            }
            if is_at_limit {
                output::err("stopped at the limit: there may be more (--limit)");
            }
        }
        if let Some(error) = error {
            exit::print_error(error, &[]);
        }
        code
    }

    /// What happens now, by itself or not.
    fn next_steps(&self) -> Option<String> {
        if self.args.dry_run || self.is_empty() {
            return None;
        }
        let field = |id: &String| readable(id, MAX_FIELD);
        match (self.action, self.unblocked.iter().next(), &self.waits_for) {
            (Action::Retry, _, Some(earlier)) if self.done == 1 => Some(format!(
                "it is behind {}, an earlier event of its aggregate: where order is kept it waits until that one has left or is \
                 discarded",
                field(earlier)
            )),
            (Action::Retry, ..) => {
                Some(format!("a relay sends them now, if one runs; what fails again is in {}", self.list()))
            }
            (Action::Discard, Some(next), _) if self.unblocked.len() == 1 => {
                Some(format!("the next event of its aggregate goes ahead now: {}", field(next)))
            }
            (Action::Discard, Some(_), _) => {
                Some(format!("the next events of {} aggregates go ahead now", self.unblocked.len()))
            }
            (Action::Discard, None, _) => None,
        }
    }
}
