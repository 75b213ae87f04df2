//! Reports the progress and result of `outbox retry`, `discard` and `cancel`.

use std::collections::HashSet;

use aftercommit::admin::driver::EventAction;
use aftercommit::core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit::outbox::admin::OutboxEntry;
use aftercommit_diagnostics::command::CommandError;
use serde_json::{Value, json};

use crate::args::outbox::ActionArgs;
use crate::outbox::format;
use crate::{exit, output, shell};

const PENDING_ADVICE: &str = "to retry events that are waiting for their next attempt, pass --pending";

pub(super) struct Report<'a> {
    args: &'a ActionArgs,
    action: EventAction,
    done: usize,
    /// For `--json`: the events that were deleted, or that a dry run selected.
    events: Vec<Value>,
    /// The ids of the events that a discard moved to the front of their aggregates.
    unblocked: HashSet<String>,
    /// The earlier event that the last retried event waits for.
    waits_for: Option<String>,
    progress: output::Progress,
    /// How many pending events match a discard of failed ones, if that is known.
    pub(super) skipped_pending: Option<u64>,
}

impl<'a> Report<'a> {
    pub(super) fn new(args: &'a ActionArgs, action: EventAction) -> Self {
        Self {
            args,
            action,
            done: 0,
            events: Vec::new(),
            unblocked: HashSet::new(),
            waits_for: None,
            progress: output::Progress::new(),
            skipped_pending: None,
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.done == 0
    }

    /// How many more events `--limit` allows.
    pub(super) fn remaining(&self) -> usize {
        self.args.limit.map_or(usize::MAX, |limit| limit.saturating_sub(self.done))
    }

    pub(super) fn done(&mut self, entry: &OutboxEntry) {
        self.done += 1;
        self.waits_for.clone_from(&entry.waits_for);
        // Events arrive in insertion order, so an earlier event of the aggregate was already processed.
        let is_first = self.unblocked.remove(&entry.id) || entry.waits_for.is_none();
        if let (EventAction::Discard, true, Some(next)) = (self.action, is_first, &entry.holds_up) {
            self.unblocked.insert(next.clone());
        }
        if self.args.dry_run || self.action != EventAction::Retry {
            self.record(entry);
        }
        self.progress.report(|| self.summary());
    }

    fn record(&mut self, entry: &OutboxEntry) {
        if self.args.events.json {
            self.events.push(format::object(entry));
        } else {
            output::out(format!("{} {}", self.verb(), format::label(entry)));
        }
    }

    /// The verbs for a real run and for a dry run.
    const fn verbs(&self) -> (&'static str, &'static str) {
        match self.action {
            EventAction::Retry => ("retried", "would retry"),
            EventAction::Cancel => ("cancelled", "would cancel"),
            _ => ("discarded", "would discard"),
        }
    }

    const fn verb(&self) -> &'static str {
        let (done, would) = self.verbs();
        if self.args.dry_run { would } else { done }
    }

    fn summary(&self) -> String {
        format!("{} {}", self.verb(), self.done)
    }

    /// The command that lists the remaining events.
    fn list(&self) -> String {
        shell::outbox(&self.args.events.store, "list")
    }

    /// Prints the result and returns the exit code. `skip_reason` is why the event named by `--id` was not changed.
    pub(super) fn finish(self, error: Option<&CommandError>, skip_reason: Option<String>) -> u8 {
        let code = match (error, &skip_reason) {
            (Some(error), _) => exit::code(error),
            (None, Some(_)) => exit::FAILED,
            (None, None) => exit::OK,
        };
        let is_at_limit = self.remaining() == 0;
        if self.args.events.json {
            let totals = json!({
                (self.verbs().0): self.done,
                "dryRun": self.args.dry_run,
                "events": self.events,
                "aggregatesAhead": self.unblocked.len(),
                "skippedPending": self.skipped_pending,
                "end": is_at_limit.then_some("limit"),
            });
            output::out(exit::with_result(totals, error, skip_reason.as_deref(), code));
        } else {
            output::out(self.summary());
            skip_reason.into_iter().chain(self.next_steps()).for_each(output::err);
            if code == exit::OK && self.is_empty() {
                output::err(format!("no eligible events match; {} shows their status", self.list()));
                if self.action == EventAction::Retry {
                    output::err(PENDING_ADVICE);
                }
            }
            if let Some(count) = self.skipped_pending.filter(|count| *count > 0) {
                output::err(format!(
                    "skipped {count} pending; to discard events that have not failed yet, pass --pending"
                ));
            }
            if is_at_limit {
                output::err("stopped at the limit; there may be more (--limit)");
            }
        }
        if let Some(error) = error {
            exit::print_error(error, &[]);
        }
        code
    }

    /// Describes what happens next to the affected events.
    fn next_steps(&self) -> Option<String> {
        if self.args.dry_run || self.is_empty() {
            return None;
        }
        let field = |id: &String| readable(id, MAX_FIELD);
        match (self.action, self.unblocked.iter().next(), &self.waits_for) {
            (EventAction::Retry, _, Some(earlier)) if self.done == 1 => Some(format!(
                "the event is behind {}, an earlier event of its aggregate; if the relay keeps order, it waits until that one is \
                 published or discarded",
                field(earlier)
            )),
            (EventAction::Retry, ..) => Some(format!(
                "a running relay will publish them now; {} shows any that fail again",
                self.list()
            )),
            (EventAction::Discard, Some(next), _) if self.unblocked.len() == 1 => {
                Some(format!("unblocked the next event of the aggregate: {}", field(next)))
            }
            (EventAction::Discard, Some(_), _) => {
                Some(format!("unblocked the next events of {} aggregates", self.unblocked.len()))
            }
            _ => None,
        }
    }
}
