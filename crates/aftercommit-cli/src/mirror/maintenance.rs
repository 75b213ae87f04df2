//! Retries and reports a mirror's deferred rows, whether or not events arrive, and expires its key changes.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit::Health;
use aftercommit::core::{BoxError, ConsumerName, Signal, inert};
use aftercommit::inbox::Session as _;
use aftercommit_diagnostics::describe;
use metrics::gauge;
use time::OffsetDateTime;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::records::{MAX_RECORDS, Scope};
use super::state::{Deferred, KEY_CHANGE, PARTITION, Partition, State, parse};
use super::writer::Writer;
use super::{Mirror, MirrorStore};
use crate::output;

const DEFERRED_ROWS: &str = "aftercommit_mirror_deferred_rows";

const INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(30);

/// For a server that stops responding without closing the connection.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// For a retry or an expiry, which can concern many rows.
const DEADLINE: Duration = Duration::from_mins(5);

/// A retry locks its partitions, so the next waits this many times as long as it took.
const IDLE_FACTOR: u32 = 4;

/// Partitions are usually not this far apart.
const UNREADY_AFTER_SECONDS: i64 = 5;

/// It has to outlast the lag between two partitions, and between an event and its resend.
const KEY_CHANGE_RETENTION: Duration = Duration::from_hours(30 * 24);
const EXPIRY_INTERVAL: Duration = Duration::from_hours(1);

pub(crate) struct Maintenance<S> {
    store: S,
    mirror: Mirror,
    pub(crate) scope: Scope,
    pub(crate) signal: Signal,
}

impl<S: MirrorStore> Maintenance<S> {
    pub(crate) fn new(store: S, mirror: Mirror, scope: Scope) -> Self {
        let signal = Signal::up("mirror");
        Self { store, mirror, scope, signal }
    }

    /// Runs until `stop`, which does not interrupt a transaction.
    pub(crate) async fn run(&self, consumer: &Health, stop: &CancellationToken) {
        let mut next_expiry = Instant::now() + EXPIRY_INTERVAL;
        while let Some(deferred) = stop.run_until_cancelled(self.deferred()).await {
            let began = Instant::now();
            let deferred = match deferred {
                Ok(rows) if rows.is_empty() && began >= next_expiry => {
                    next_expiry = began + EXPIRY_INTERVAL;
                    self.expire(KEY_CHANGE_RETENTION).await.map(|()| rows)
                }
                Ok(rows) if !rows.is_empty() && !consumer.is_paused() => {
                    // A lane's locks can prevent it. That matters only if rows stay deferred, which is reported.
                    if let Err(error) = self.retry(rows.into_iter().map(|(name, _)| name).collect()).await {
                        tracing::warn!(error = %inert(describe(&*error)), "failed to retry the deferred rows");
                    }
                    self.deferred().await
                }
                other => other,
            };
            self.report(match deferred {
                Ok(rows) => self.overdue(&rows),
                Err(error) => Some(format!("failed to use inbox_mirror: {}", describe(&*error))),
            });
            stop.run_until_cancelled(sleep((began.elapsed() * IDLE_FACTOR).clamp(INTERVAL, MAX_INTERVAL)))
                .await;
        }
    }

    /// Deletes the key changes that are older than `age`.
    pub(super) async fn expire(&self, age: Duration) -> Result<(), BoxError> {
        let expired = timeout(DEADLINE, self.store.expired(&self.scope, KEY_CHANGE, age)).await??;
        for names in expired.chunks(MAX_RECORDS) {
            let mut session = self.begin().await?;
            let deleted = timeout(DEADLINE, S::expire(session.connection(), &self.scope, names, age)).await;
            self.finish(session, deleted).await?;
        }
        Ok(())
    }

    /// Each deferred row, with its partition.
    pub(super) async fn deferred(&self) -> Result<Vec<(String, Deferred)>, BoxError> {
        let mut all = Vec::new();
        for record in timeout(READ_TIMEOUT, self.store.list(&self.scope, PARTITION)).await?? {
            let partition: Partition = parse(&record)?.unwrap_or_default();
            all.extend(partition.deferred.into_iter().map(|it| (record.0.clone(), it)));
        }
        Ok(all)
    }

    /// Returns the number of rows that it wrote.
    pub(super) async fn retry(&self, partitions: BTreeSet<String>) -> Result<usize, BoxError> {
        let mut session = self.begin().await?;
        let retried = async {
            let state = State::new(Some(&self.scope));
            let mut writer = Writer::begin(&self.store, session.connection(), &self.mirror, state).await?;
            let count = writer.retry(partitions).await?;
            writer.finish().await.map(|()| count)
        };
        let retried = timeout(DEADLINE, retried).await;
        self.finish(session, retried).await
    }

    async fn begin(&self) -> Result<S::Session, BoxError> {
        let mut session = self.store.open().await?;
        session.begin().await?;
        Ok(session)
    }

    /// Commits if the statements succeeded in time.
    async fn finish<T>(
        &self,
        mut session: S::Session,
        result: Result<Result<T, impl Into<BoxError>>, Elapsed>,
    ) -> Result<T, BoxError> {
        let Ok(result) = result else {
            // As at a handler's deadline: the connection is closed, so nothing is committed.
            session.discard();
            return Err(format!("the statements did not finish within {DEADLINE:?}").into());
        };
        if result.is_ok() {
            session.prove_and_commit(&ConsumerName::new(&self.scope.consumer)?, &[]).await?
        } else {
            session.rollback().await?
        }
        result.map_err(Into::into)
    }

    fn overdue(&self, deferred: &[(String, Deferred)]) -> Option<String> {
        let Scope { consumer, source, .. } = self.scope.clone();
        gauge!(DEFERRED_ROWS, "consumer" => consumer, "source" => source).set(deferred.len() as f64);
        let (_, oldest) = deferred.iter().min_by_key(|(_, it)| it.since)?;
        let is_overdue = OffsetDateTime::now_utc().unix_timestamp() - oldest.since >= UNREADY_AFTER_SECONDS;
        is_overdue.then(|| format!("a change is deferred: {}", oldest.reason))
    }

    fn report(&self, problem: Option<String>) {
        match problem.map(|problem| inert(problem).to_string()) {
            unchanged if unchanged == self.signal.reason() => {}
            Some(problem) => {
                output::warn(format!("warning: {problem}"));
                self.signal.set_down(problem);
            }
            None => {
                output::err(format!("no change of {} is overdue any more", self.mirror.table));
                self.signal.set_up();
            }
        }
    }
}
