//! `inbox prune`.

use aftercommit::admin::{Admin, Operation};
use aftercommit::core::ConsumerName;
use aftercommit::inbox::driver::admin::Summary;
use aftercommit::inbox::driver::retention::{Prune, Pruned, SourceProgress};
use aftercommit::inbox::retention::MAX_AGE;
use aftercommit_diagnostics::command::CommandError;
use serde_json::{Value, json};
use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;

use super::error::failed;
use super::read;
use crate::args::format_duration;
use crate::args::inbox::PruneArgs;
use crate::table::{at, or_dash, printable, to_the_second};
use crate::{audit, exit, output};

pub(super) async fn run(
    args: &PruneArgs,
    admin: &Admin,
    stop: &CancellationToken,
) -> Result<u8, CommandError> {
    let summaries = read(stop, admin.inbox().retention_states(args.records.consumer())).await?;
    if summaries.is_empty() {
        output::err("no inbox records");
    }
    let (mut consumers, mut result) = (Vec::new(), Ok(()));
    for summary in &summaries {
        let requested = summary.now - args.older_than.min(MAX_AGE);
        let cutoff = if args.force { Some(requested) } else { summary.cutoff(args.older_than) };
        let mut job = Job { args, summary, cutoff, pruned: Pruned::default() };
        result = job.run(admin, stop).await;
        consumers.push(job.report(requested));
        if result.is_err() {
            break;
        }
    }
    // What was deleted before an error is reported with it.
    let code = result.as_ref().map_or_else(|error| exit::print_error(error, &[]), |()| exit::OK);
    if args.records.json {
        let failure =
            result.err().map(|error| exit::error_object(&error.to_string(), error.advice().as_deref(), code));
        let mut object = failure.unwrap_or_else(|| json!({}));
        (object["dryRun"], object["consumers"]) = (args.dry_run.into(), consumers.into());
        output::out(object);
    }
    Ok(code)
}

/// Prunes the records of one consumer.
struct Job<'a> {
    args: &'a PruneArgs,
    summary: &'a Summary,
    cutoff: Option<OffsetDateTime>,
    pruned: Pruned,
}

impl Job<'_> {
    async fn run(&mut self, admin: &Admin, stop: &CancellationToken) -> Result<(), CommandError> {
        let Some(cutoff) = self.cutoff else { return Ok(()) };
        let mut prune = Prune::new(ConsumerName::new(&self.summary.consumer)?, cutoff);
        (prune.archive, prune.dry_run) = (self.archives(), self.args.dry_run);
        let recording =
            audit::record(admin, &Operation::Prune(&self.summary.consumer, cutoff), prune.dry_run, stop)
                .await?;
        let progress = output::Progress::new();
        let on_batch = |pruned: Pruned| {
            recording.set_changed(pruned.records);
            self.pruned = pruned;
            progress.report(|| self.counted());
        };
        let run = async {
            prune
                .run(admin.inbox(), stop, on_batch)
                .await
                .inspect(|pruned| recording.set_changed(pruned.records))
        };
        self.pruned = recording.run(run).await.map_err(failed)?;
        if stop.is_cancelled() { Err(CommandError::Interrupted) } else { Ok(()) }
    }

    const fn archives(&self) -> bool {
        self.args.archive || self.summary.archives
    }

    fn counted(&self) -> String {
        let verb = match (self.args.dry_run, self.archives()) {
            (true, true) => "would archive",
            (true, false) => "would delete",
            (false, true) => "archived",
            (false, false) => "deleted",
        };
        format!("{}: {verb} {} records", printable(&self.summary.consumer), self.pruned.records)
    }

    /// Prints the result unless JSON was asked for, and returns it as JSON.
    fn report(&self, requested: OffsetDateTime) -> Value {
        let held_back = self.held_back(requested);
        if !self.args.records.json {
            let (counted, attempts) = (self.counted(), self.pruned.attempts);
            let cutoff = or_dash(to_the_second(self.cutoff));
            output::out(format!("{counted}; cutoff: {cutoff}; stale attempt counters: {attempts}"));
        }
        if let Some(reason) = &held_back {
            let consumer = printable(&self.summary.consumer);
            output::err(format!(
                "{consumer}: kept records that could be redelivered, because {reason}; --force deletes them"
            ));
        }
        json!({
            "consumer": self.summary.consumer,
            "cutoff": at(self.cutoff),
            "records": self.pruned.records,
            "attempts": self.pruned.attempts,
            "archived": self.archives(),
            "heldBack": held_back,
        })
    }

    /// Why the cutoff is earlier than requested. A running consumer's differs by seconds, which is not worth a note.
    fn held_back(&self, requested: OffsetDateTime) -> Option<String> {
        let Summary { oldest, newest, retention, caught_up_at, .. } = *self.summary;
        let is_close = self.cutoff.is_some_and(|cutoff| requested - cutoff <= self.args.older_than / 100);
        if is_close || !self.summary.reports_progress() && oldest.is_none_or(|oldest| oldest >= requested) {
            return None;
        }
        let source = SourceProgress::slowest(&self.summary.sources).map_or_else(
            || "its broker".to_owned(),
            |slowest| format!("source {}", printable(&slowest.source)),
        );
        Some(match (retention, to_the_second(caught_up_at)) {
            (Some(retention), _) if retention > self.args.older_than => {
                format!("its retention is {}", format_duration(retention))
            }
            _ if !self.summary.reports_progress() => {
                format!("it has handled nothing since {}", or_dash(to_the_second(newest)))
            }
            (_, Some(time)) => format!("it last caught up with {source} at {time}"),
            (_, None) => format!("it has not caught up with {source} yet"),
        })
    }
}
