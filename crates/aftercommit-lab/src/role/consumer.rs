use std::sync::Arc;

use aftercommit::connect;
use aftercommit_diagnostics::command::CommandError;

use super::assignment::{Consume, Method};
use super::broker::LabBroker;
use super::journal::Journal;
use super::naive;
use crate::context::RunContext;
use crate::crash_trigger::CrashTrigger;
use crate::database;
use crate::error::doing;

/// Consumes until it is stopped or reaches its crash point.
pub(super) async fn run(
    ctx: &RunContext,
    role: Consume,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), CommandError> {
    let db = database::open(ctx).await?;
    let journal = Journal::new(ctx, Some(Arc::clone(&db)));
    let broker = connect(&ctx.broker).await.map_err(doing("connecting the consumer"))?;
    let subscription = ctx.subscription().and_then(|subscription| subscription.with_prefetch(role.prefetch));
    let subscription = subscription.map_err(doing("configuring the subscription"))?;
    if role.method != Method::Inbox {
        let source = broker.source(&subscription).await.map_err(doing("subscribing"))?;
        let Consume { method, crash, spared, .. } = role;
        let naive = naive::Naive { db, journal, method, crash, spared };
        return naive.run(source, stop).await;
    }
    let trigger = CrashTrigger::new(role.crash);
    let broker = Arc::new(LabBroker {
        inner: broker,
        journal: journal.clone(),
        trigger: trigger.clone(),
        crashes_after_publish: false,
    });
    let starting = db.start(broker, subscription, Box::new(journal.clone()), trigger.clone());
    let running = starting.await.map_err(doing("starting the consumer"))?;
    tokio::select! {
        ended = running.until(stop) => ended.map_err(doing("consuming")),
        () = trigger.fired() => journal.crash(),
    }
}
