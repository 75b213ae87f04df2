//! Faults while a blocked key's messages enter and leave the failure table. The key must keep its order.

use std::sync::Arc;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::driver::faults::{Script, Seam};
use aftercommit_conformance::trial::Trial;
use aftercommit_core::{FailureStorage, RetryPolicy};
use futures_util::future::BoxFuture;
use test_support::suites::AnyInboxFixture;

use super::fixture::Fixture;
use super::moves::{FAULTS, tiers};
use super::{run_and_restart, trial};
use crate::support::TestResult;

/// Each step with the one that must precede it.
const STEPS: [(Seam, Seam); 5] = [
    (Seam::StoreFailure, Seam::StoreWaiting),
    (Seam::StoreWaiting, Seam::Ack),
    (Seam::StoreWaiting, Seam::LeaseRows),
    (Seam::LeaseRows, Seam::RemoveRows),
    (Seam::RemoveRows, Seam::Commit),
];

pub(super) fn trials(
    name: &str,
    broker: &Arc<dyn BrokerFixture>,
    inbox_fixture: &Arc<AnyInboxFixture>,
) -> Vec<Trial> {
    let points = STEPS.into_iter().flat_map(|step| FAULTS.map(|fault| (step, fault)));
    Vec::from_iter(points.map(|((earlier, step), (side, fault))| {
        let name = format!("{name}::blocked_key::{fault:?}_{side:?}_{step:?}");
        let run = move |fixture: Arc<Fixture>| -> BoxFuture<'static, TestResult> {
            Box::pin(async move {
                let script = Script::record().after(&[earlier], step, side, fault);
                run_and_restart(&fixture, &script, (step, side), fault, 1).await?;
                script.has_fired().then_some(()).ok_or_else(|| "no fault was injected".into())
            })
        };
        let blocking = || tiers().map(RetryPolicy::blocking_keys);
        trial(name.to_lowercase(), broker, inbox_fixture, FailureStorage::Database, blocking, run)
    }))
}
