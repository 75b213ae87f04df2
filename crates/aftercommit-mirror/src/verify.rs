//! `mirror verify`: compares an original with its copy while both change.
//!
//! A [`scan`] of both tables finds the rows that may differ. Those are [rechecked](recheck) until lag cannot explain them.

mod columns;
mod recheck;
mod report;
mod scan;

use std::sync::Arc;
use std::time::Duration;

use aftercommit::admin::Admin;
use aftercommit::admin::status::Kind::{MirrorDiffers, Unknown};
use aftercommit::core::driver::facts::{Loss, LossKind};
use aftercommit::inbox::driver::control::facts::RecordedLoss;
use aftercommit::sql::sqlx;
use aftercommit_diagnostics::command;
use aftercommit_diagnostics::command::CommandError;
use futures_util::future::LocalBoxFuture;

use self::columns::Compared;
use self::recheck::Recheck;
pub use self::report::Outcome;
use super::pair::{Databases, Pair, READ_ADVICE, is_restated};
use super::target::reader::{Reader, Selection};
use crate::Database;

/// Indexes into the arrays that have a value for each table.
const ORIGINAL: usize = 0;
const COPY: usize = 1;

const STATUS_ADVICE: &str =
    "fix the cause named above; to update the status, the role needs a worker's or an operator's privileges";

#[derive(Clone)]
struct Side {
    reader: Arc<dyn Reader>,
    selection: Arc<Selection>,
}

struct Tables {
    sides: [Side; 2],
    /// In the order of each side's selection.
    columns: Vec<Compared>,
    key_len: usize,
}

/// Compares the tables, and updates the status. `wait` is how long a row must differ, and `limit` how many are listed.
///
/// # Errors
///
/// If a table cannot be read, or their primary keys differ.
///
/// # Cancel safety
///
/// Cancel safe: it only reads, apart from atomic changes of the status.
pub fn verify<'a>(
    databases: &'a Databases,
    admin: &'a Admin,
    pair: Pair<'a>,
    wait: Duration,
    limit: usize,
) -> LocalBoxFuture<'a, Result<Outcome, CommandError>> {
    // An `async fn` would be compiled in the CLI, which is optimised less.
    Box::pin(run(databases, admin, pair, wait, limit))
}

async fn run(
    databases: &Databases,
    admin: &Admin,
    pair: Pair<'_>,
    wait: Duration,
    limit: usize,
) -> Result<Outcome, CommandError> {
    let Pair { subscription, mirror, .. } = pair;
    // A loss that is recorded later may concern rows that the scan has passed.
    let losses = admin.reports().await.map_err(CommandError::context("failed to read the status"))?.losses;
    let mut outcome = Outcome::new(&pair, limit);
    let tables = Tables::new(databases, pair, &mut outcome)?;
    let mut recheck = Recheck::new(&tables, &databases.copy, subscription, wait, outcome);
    scan::run(&tables, &mut recheck).await?;
    let mut outcome = recheck.finish().await?;

    let is_own =
        |it: &RecordedLoss| it.consumer == subscription.consumer.as_str() && it.source == subscription.source;
    let is_superseded = |loss: &Loss| match loss.kind() {
        // Each of several merged tables has its own comparison.
        LossKind::Difference => !mirror.merges || loss.partition.starts_with(&outcome.subject()),
        LossKind::Gap => !mirror.merges && outcome.is_equal(),
        _ => false,
    };
    let mut superseded = losses.unwrap_or_default();
    superseded.retain(|it| is_own(it) && is_superseded(&it.loss));
    let difference = (!outcome.is_equal()).then(|| Loss::difference(&outcome.summary()));
    superseded.retain(|it| Some(&it.loss) != difference.as_ref());
    let control = admin.control();
    let recorded = async {
        if let Some(difference) = difference {
            control.record_losses(&subscription.consumer, &subscription.source, &[difference]).await?;
        }
        control.delete_losses(&superseded).await
    };
    outcome.status_error =
        recorded.await.map_err(CommandError::context_or("failed to update the status", STATUS_ADVICE)).err();
    if !outcome.is_equal() {
        outcome.causes = causes(admin, &outcome.source, subscription.consumer.as_str()).await;
    }
    Ok(outcome)
}

fn read_failed(side: usize) -> impl FnOnce(sqlx::Error) -> CommandError {
    CommandError::context_or(["failed to read the original", "failed to read the copy"][side], READ_ADVICE)
}

/// What the status says about the mirror. One that is stopped or blocked differs only until it continues.
async fn causes(admin: &Admin, source: &str, consumer: &str) -> Vec<String> {
    let findings = admin.status().await.unwrap_or_default().of_consumer(consumer).findings.into_iter();
    let own = findings.filter(|it| {
        it.source.as_ref().is_none_or(|it| it == source) && ![MirrorDiffers, Unknown].contains(&it.kind)
    });
    own.map(|it| it.what).collect()
}

impl Tables {
    /// Notes in `outcome` the columns that it leaves out.
    fn new(databases: &Databases, pair: Pair<'_>, outcome: &mut Outcome) -> Result<Self, CommandError> {
        let refused =
            |why: String| CommandError::Usage(format!("cannot compare {}: {why}", pair.mirror.table));
        if let Some((what, fix)) = pair.key_mismatch() {
            return Err(refused(format!("{what}; {fix}")));
        }
        let mut matched = Vec::new();
        for (original, copy) in pair.columns() {
            match copy {
                None => outcome.missing_columns.push(original.name.clone()),
                Some(copy) if !original.is_key && is_restated(original, copy) => {
                    command::warn(format!(
                        "warning: {} is not compared, because the copy stores its type {} in another notation",
                        original.quoted, original.data_type
                    ));
                    outcome.uncompared_columns.push(original.name.clone());
                }
                Some(copy) => matched.push([original.clone(), copy.clone()]),
            }
        }
        matched.sort_by_key(|[original, _]| !original.is_key);
        let Some(copy) = pair.copy else {
            return Err(refused("the table does not exist; create it".to_owned()));
        };
        let kinds = [pair.original.table.database, copy.table.database];
        let key_len = copy.key_order.len();
        let side = |index: usize, database: &Database, located| {
            let columns = matched.iter().map(|columns| columns[index].clone()).collect();
            Side { reader: database.reader(), selection: Arc::new(Selection { located, columns }) }
        };
        let sides =
            [side(ORIGINAL, &databases.original.database, pair.original), side(COPY, &databases.copy, copy)];
        Ok(Self { sides, columns: matched.into_iter().map(|it| Compared::new(it, kinds)).collect(), key_len })
    }
}
