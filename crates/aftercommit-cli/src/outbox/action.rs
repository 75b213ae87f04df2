//! `outbox retry` and `outbox discard`.

use aftercommit::outbox::OutboxAdmin;
use aftercommit::outbox::admin::{Batch, Entry, Filter, Status};
use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;

use super::report::Report;
use super::{NOT_FOUND, failed};
use crate::args::outbox::ActionArgs;
use crate::error::CliError;
use crate::table::{or_dash, to_the_second};

/// Small enough to keep row locks short.
const BATCH: usize = 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Retry,
    Discard,
}

impl Action {
    /// The verbs for a real run and for a dry run.
    pub(super) const fn verbs(self) -> (&'static str, &'static str) {
        match self {
            Self::Retry => ("retried", "would retry"),
            Self::Discard => ("discarded", "would discard"),
        }
    }
}

pub(super) async fn run(
    action: Action,
    args: &ActionArgs,
    filter: Filter,
    outbox: &dyn OutboxAdmin,
    stop: &CancellationToken,
) -> Result<u8, CliError> {
    let mut report = Report::new(args, action);
    let batch = Batch { filter, after: 0, most: BATCH, dry_run: args.dry_run };
    let done = process(action, batch, outbox, &mut report, stop).await;
    let skip_reason = match &args.filter.id {
        Some(id) if done.is_ok() && report.is_empty() => Some(reason(outbox.show(id).await.map_err(failed)?)),
        _ => None,
    };
    Ok(report.finish(done.err().as_ref(), skip_reason))
}

async fn process(
    action: Action,
    mut batch: Batch,
    outbox: &dyn OutboxAdmin,
    report: &mut Report<'_>,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    loop {
        batch.most = report.remaining().min(BATCH);
        if batch.most == 0 {
            return Ok(());
        }
        if stop.is_cancelled() {
            return Err(CliError::Interrupted);
        }
        let changed = match action {
            Action::Retry => outbox.retry(&batch).await,
            Action::Discard => outbox.discard(&batch).await,
        };
        let changed = changed.map_err(failed)?;
        changed.iter().for_each(|entry| report.done(entry));
        match changed.last() {
            Some(last) if changed.len() == batch.most => batch.after = last.position,
            _ => return Ok(()),
        }
    }
}

/// Why the event named by `--id` was not changed.
fn reason<T>(found: Option<(Entry, T)>) -> String {
    let Some((entry, _)) = found else { return NOT_FOUND.to_owned() };
    match entry.status {
        Status::Published => {
            format!("the event was already published at {}", or_dash(to_the_second(entry.published_at)))
        }
        Status::Processing if entry.held_until.is_some_and(|until| until < OffsetDateTime::now_utc()) => {
            format!(
                "the event's claim expired at {}; start a relay to publish it",
                or_dash(to_the_second(entry.held_until))
            )
        }
        Status::Processing => format!(
            "a relay has claimed the event until {}; check it again after that",
            or_dash(to_the_second(entry.held_until))
        ),
        Status::Pending | Status::Failed => {
            "the event does not match the other options, or another process had locked it; check it again"
                .to_owned()
        }
    }
}
