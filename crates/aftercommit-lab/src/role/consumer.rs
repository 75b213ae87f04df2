use std::sync::Arc;

use aftercommit::connect;
use aftercommit_conformance::faults::{Fault, Script, Seam, Side};

use super::assignment::{Consume, Method};
use super::broker::LabBroker;
use super::journal::Journal;
use super::naive;
use crate::context::RunContext;
use crate::plan::{Crash, CrashAt};
use crate::{LabError, database};

/// Consumes until it is stopped or reaches its crash point.
pub(super) async fn run(
    ctx: &RunContext,
    role: Consume,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), LabError> {
    let db = database::open(ctx).await?;
    let journal = Journal::new(ctx, Some(Arc::clone(&db)));
    let broker = connect(&ctx.broker).await.map_err(LabError::doing("connecting the consumer"))?;
    let subscription = ctx.subscription().and_then(|subscription| subscription.with_prefetch(role.prefetch));
    let subscription = subscription.map_err(LabError::doing("configuring the subscription"))?;
    if role.method != Method::Inbox {
        let source = broker.source(&subscription).await.map_err(LabError::doing("subscribing"))?;
        let Consume { method, crash, spared, .. } = role;
        let naive = naive::Naive { db, journal, method, crash, spared };
        return naive.run(source, stop).await;
    }
    let script = role.crash.map_or_else(Script::record, script);
    let broker = Arc::new(LabBroker {
        inner: broker,
        journal: journal.clone(),
        script: script.clone(),
        crashes_after_publish: false,
    });
    let starting = db.start(broker, subscription, Box::new(journal.clone()), script.clone());
    let running = starting.await.map_err(LabError::doing("starting the consumer"))?;
    tokio::select! {
        ended = running.until(stop) => ended.map_err(LabError::doing("consuming")),
        _ = script.crashed() => journal.crash(),
    }
}

fn script(crash: Crash) -> Script {
    let (seam, side) = match crash.at {
        CrashAt::BeforeConfirm => (Seam::Ack, Side::Before),
        CrashAt::InHandler => (Seam::Handle, Side::After),
    };
    Script::record().at(seam, side, crash.nth, Fault::Crash)
}
