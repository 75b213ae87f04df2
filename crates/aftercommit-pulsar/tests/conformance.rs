//! The broker suite on a private Pulsar node, on each type of subscription.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

use std::process::ExitCode;
use std::sync::Arc;

use aftercommit_conformance::broker::{self, BrokerFixture};
use aftercommit_conformance::trial::{self, Trial};
use aftercommit_pulsar::SubscriptionType;

/// The tests that depend on the subscription type.
const BY_TYPE: [&str; 3] = ["delivery::", "settle::", "connection::"];

fn main() -> ExitCode {
    let mut trials = suite(SubscriptionType::Shared);
    for (name, kind) in [
        ("key_shared", SubscriptionType::KeyShared),
        ("failover", SubscriptionType::Failover),
        ("exclusive", SubscriptionType::Exclusive),
    ] {
        let depends_on_type =
            |trial: &Trial| !trial.is_alone() && BY_TYPE.iter().any(|part| trial.name().starts_with(part));
        trials.extend(suite(kind).into_iter().filter(depends_on_type).map(|trial| trial.under(name)));
    }
    trial::main(trials, trial::runtime)
}

fn suite(subscription_type: SubscriptionType) -> Vec<Trial> {
    let fixture: Arc<dyn BrokerFixture> = Arc::new(test_support::pulsar::Fixture { subscription_type });
    broker::trials(&fixture)
}
