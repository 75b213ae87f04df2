//! `dlq replay` and `dlq discard`.

use std::collections::BTreeMap;
use std::time::Duration;

use aftercommit::admin::driver::{Recording, UnreadSource};
use aftercommit::admin::{Admin, Operation};
use aftercommit::core::FailureStorage;
use aftercommit::inbox::dead_letters::{
    Bulk, DeadLetter, DeadLetterFilter, IfHandled, Outcome, Query, StoredFailures,
};
use aftercommit::inbox::driver::dead_letters::{End, Incomplete, Summary};
use aftercommit_diagnostics::command::CommandError;

use super::report::{Action, Report};
use super::target::Target;
use super::{failed, inbox, store_failed, unread};
use crate::args::{ActionArgs, ReplayArgs};
use crate::database::Purpose;
use crate::{audit, output};

const DEFAULT_RETENTION: Duration = Duration::from_hours(7 * 24);

pub(super) async fn replay(args: &ReplayArgs, target: &Target<'_>) -> Result<u8, CommandError> {
    let handled = match (args.force, args.discard_handled) {
        (true, _) => IfHandled::Replay,
        (_, true) => IfHandled::Discard,
        _ => IfHandled::Keep,
    };
    let retention = args.retention.or_else(|| target.retention()).unwrap_or(DEFAULT_RETENTION);
    Job {
        args: &args.action,
        target,
        action: Action::Replay(handled),
        retention,
        forces_overtaken: args.forces_overtaken(),
    }
    .run()
    .await
}

pub(super) async fn discard(args: &ActionArgs, target: &Target<'_>) -> Result<u8, CommandError> {
    Job { args, target, action: Action::Discard, retention: DEFAULT_RETENTION, forces_overtaken: false }
        .run()
        .await
}

struct Job<'a> {
    args: &'a ActionArgs,
    target: &'a Target<'a>,
    action: Action,
    retention: Duration,
    forces_overtaken: bool,
}

impl Job<'_> {
    async fn run(&self) -> Result<u8, CommandError> {
        let Self { args, target, action, .. } = *self;
        let filter = args.filter()?;
        let bulk = match action {
            Action::Replay(if_handled) => {
                Bulk::replay().if_handled(if_handled).force_overtaken(self.forces_overtaken)
            }
            Action::Discard => Bulk::discard(),
        };
        let bulk = args.rate.into_iter().fold(bulk, Bulk::rate).dry_run(args.dry_run);
        let mut report = Report::new(args, target, action);
        let ran = if target.is_database {
            let run = async |admin: Admin| {
                self.run_in_database(&admin.retention(self.retention), filter, bulk, &mut report).await
            };
            target.with_admin(Purpose::Operator, run).await?
        } else {
            self.run_at_broker(&filter, bulk, |letter, outcome, summary| {
                report.record(letter, outcome, summary)
            })
            .await?
        };
        Ok(match ran {
            Ok(summary) => {
                report.finish(&summary, summary.end.is_none().then_some(&CommandError::Interrupted))
            }
            Err(Incomplete { summary, error, .. }) => report.finish(&summary, Some(&failed(error))),
        })
    }

    async fn run_in_database(
        &self,
        admin: &Admin,
        filter: DeadLetterFilter,
        bulk: Bulk,
        report: &mut Report<'_>,
    ) -> Result<Result<Summary, Incomplete>, CommandError> {
        let (target, is_replay) = (self.target, self.action != Action::Discard);
        if is_replay {
            report.unread = unread::find(admin, target).await?;
        }
        let if_several = (!self.args.all_consumers).then_some("--consumer NAME or --all-consumers");
        let Some(query) = select(admin.failures(), target, filter, if_several).await? else {
            return Ok(Ok(self.nothing()));
        };
        if is_replay {
            let check = async {
                for it in report.unread.iter().filter(|it| is_selected(it, &query)) {
                    let of_source = query.clone().consumer(&it.consumer).source(&it.source);
                    report.selects_unread |=
                        !admin.failures().count(&of_source).await.map_err(store_failed)?.is_empty();
                }
                // Otherwise the run looks for them itself, and replays none.
                if self.forces_overtaken {
                    admin.overtaken(&query).await.map_err(store_failed)
                } else {
                    Ok(BTreeMap::new())
                }
            };
            report.order.rows = Some(target.wait_for_database(check).await?);
        }
        let recording = self.record(admin, &query, FailureStorage::Database).await?;
        let progress =
            counting(&recording, |letter, outcome, summary| report.record(letter, outcome, summary));
        Ok(recording.run(admin.failures().run(&query, &recording.attach(bulk), progress)).await)
    }

    async fn record(
        &self,
        admin: &Admin,
        query: &Query,
        storage: FailureStorage,
    ) -> Result<Recording, CommandError> {
        let operation = match self.action {
            Action::Replay(if_handled) if self.forces_overtaken => {
                Operation::ForcedReplay(query, storage, if_handled)
            }
            Action::Replay(if_handled) => Operation::Replay(query, storage, if_handled),
            Action::Discard => Operation::Discard(query, storage),
        };
        audit::record(admin, &operation, self.args.dry_run, self.target.stop).await
    }

    fn nothing(&self) -> Summary {
        let mut summary = Summary::default();
        (summary.dry_run, summary.end, summary.complete) = (self.args.dry_run, Some(End::Silence), true);
        summary
    }

    async fn run_at_broker(
        &self,
        filter: &DeadLetterFilter,
        bulk: Bulk,
        progress: impl FnMut(&DeadLetter, Outcome, &Summary),
    ) -> Result<Result<Summary, Incomplete>, CommandError> {
        let (target, is_replay) = (self.target, self.action != Action::Discard);
        // Validates both URLs before connecting to either.
        let is_unchecked = is_replay && target.database_url()?.is_none();
        let mut letters = target.open_broker().await?.retention(self.retention);
        if is_unchecked {
            output::err(
                "not checking for messages that were already handled; pass --database to check the consumer's inbox",
            );
        }
        if !self.args.dry_run && target.database_url()?.is_none() {
            output::err("not recording this change in the audit log; pass --database for that");
        }
        let database = match inbox::attach(&mut letters, target).await {
            // A discard needs no database, and the variable may be set for other commands.
            Err(error)
                if !is_replay && target.args.connection.database.is_none() && !target.stop.is_cancelled() =>
            {
                output::err(format!(
                    "not recording this change in the audit log, and not removing attempts and leases from the inbox: {error}"
                ));
                None
            }
            attached => attached?,
        };
        let ran = async {
            let recording = match &database {
                Some(database) => {
                    self.record(&database.admin()?, &target.query(filter.clone()), FailureStorage::Broker)
                        .await?
                }
                None => Recording::disabled(target.stop.clone()),
            };
            match target.wait_for_broker(async { letters.take(filter).await.map_err(failed) }).await {
                Ok(taking) => Ok(recording
                    .run(taking.run(&recording.attach(bulk), counting(&recording, progress)))
                    .await),
                Err(error) => recording.run(async { Err(error) }).await,
            }
        }
        .await;
        if let Some(database) = database {
            database.close().await;
        }
        ran
    }
}

/// Prints whose messages match, and limits the query to them. Returns `None` if none does.
///
/// Consumers share message ids, so changing those of several has to be explicit. `if_several` has the options to ask for then.
pub(super) async fn select(
    failures: &StoredFailures,
    target: &Target<'_>,
    filter: DeadLetterFilter,
    if_several: Option<&str>,
) -> Result<Option<Query>, CommandError> {
    let mut query = target.query(filter);
    let matches =
        target.wait_for_database(async { failures.select(&query).await.map_err(store_failed) }).await?;
    let each =
        matches.consumers.iter().map(|(consumer, count)| format!("{} of {consumer}", target.count(*count)));
    let found = format!("found {}", Vec::from_iter(each).join(", "));
    query.span = matches.span;
    let query = match (&matches.consumers[..], if_several) {
        ([], _) => return Ok(None),
        (_, None) => query,
        ([(consumer, _)], _) => query.consumer(consumer),
        (_, Some(options)) => return Err(CommandError::Usage(format!("{found}; pass {options}"))),
    };
    output::err(found);
    Ok(Some(query))
}

fn is_selected(unread: &UnreadSource, query: &Query) -> bool {
    query.consumer.as_ref().is_none_or(|consumer| *consumer == unread.consumer)
        && query.source.as_ref().is_none_or(|source| *source == unread.source)
}

/// Also reports each outcome to the audit log.
fn counting(
    recording: &Recording,
    mut progress: impl FnMut(&DeadLetter, Outcome, &Summary),
) -> impl FnMut(&DeadLetter, Outcome, &Summary) {
    move |letter, outcome, summary| {
        recording.count(&outcome);
        progress(letter, outcome, summary);
    }
}
