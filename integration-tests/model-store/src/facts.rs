//! The facts from which the status is evaluated. There is no outbox, and so there are no relays or events.

use std::collections::BTreeMap;

use aftercommit_core::driver::facts::{Loss, LossKind};
use aftercommit_inbox::driver::control::facts::{
    Backlogs, KnownSource, RecordedLoss, Reports, StoredBacklog,
};

use crate::engine::Engine;
use crate::error::Executed;
use crate::failures::{blockages, keys};
use crate::{control, deployments};

pub(crate) fn reports(db: &Engine) -> Reports {
    let mut reports = Reports::new(db.now());
    reports.instances = Ok(control::instances(db, None));
    reports.pauses = Ok(db.pauses.iter().map(|(_, row)| row.clone()).collect());
    reports.activity = Ok(control::activity(db));
    reports.sources = Ok(sources(db));
    reports.losses = Ok(db.losses.iter().map(|(_, row)| row.clone()).collect());
    reports.deployments = Ok(deployments::all(db));
    reports
}

/// A deduplicator has no broker, where messages could wait for it.
fn sources(db: &Engine) -> Vec<KnownSource> {
    let mut sources = BTreeMap::<_, KnownSource>::new();
    for ((key, _), row) in db.sources.iter().filter(|((key, _), _)| key.broker != "none") {
        let source = sources.entry((&key.consumer, &key.source)).or_default();
        source.consumer = key.consumer.to_string();
        source.source.clone_from(&key.source);
        source.delivered_through = source.delivered_through.max(row.delivered_through);
        source.expires_at = source.expires_at.max(Some(row.expires_at));
    }
    sources.into_values().collect()
}

pub(crate) fn backlogs(db: &Engine) -> Backlogs {
    let mut stored = BTreeMap::new();
    for (_, row) in db.failures.iter() {
        let backlog = stored.entry((&row.consumer, &row.source, row.state.as_str())).or_insert_with(|| {
            let mut backlog = StoredBacklog::new(row.consumer.to_string(), row.source.clone(), row.state, 0);
            backlog.overdue =
                keys::overdue(db, |key| key.consumer == row.consumer && key.source == row.source);
            backlog
        });
        backlog.messages += 1;
        backlog.oldest = Some(backlog.oldest.map_or(row.stored_at, |oldest| oldest.min(row.stored_at)));
    }
    let mut backlogs = Backlogs::default();
    backlogs.stored = Ok(stored.into_values().collect());
    backlogs.blocked = Ok(blockages(db));
    backlogs
}

pub(crate) fn record_loss(db: &mut Engine, consumer: &str, source: &str, loss: &Loss) -> Executed {
    let key = ([consumer, source, &loss.partition].map(str::to_owned), loss.offsets.start);
    let first = RecordedLoss::new(consumer.to_owned(), source.to_owned(), loss.clone(), Some(db.now()));
    db.losses.upsert(&key, first, |row| row.loss.offsets.end = row.loss.offsets.end.max(loss.offsets.end))
}

pub(crate) fn forget_source(db: &mut Engine, consumer: &str, source: &str) -> Executed {
    db.instances.delete_where(|_, row| row.consumer == consumer && row.source == source)?;
    db.activity.delete_where(|_, row| row.consumer == consumer && row.source == source)?;
    db.losses.delete_where(|_, row| {
        row.consumer == consumer && row.source == source && row.loss.kind() == LossKind::Difference
    })
}
