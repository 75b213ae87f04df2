use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;

use aftercommit_core::BoxError;

use super::{Ability, BrokerFixture, BrokerSandbox, trials};
use crate::trial::{Outcome, Trial};

/// A broker whose server is unavailable.
struct NoServer;

#[async_trait]
impl BrokerFixture for NoServer {
    fn product(&self) -> &'static str {
        "none"
    }

    async fn sandbox(&self, _trial: &str, _needs: &[Ability]) -> Result<Arc<dyn BrokerSandbox>, BoxError> {
        Err("no server at 127.0.0.1:1: start it with `cargo xtask services up none`".into())
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        vec![(Ability::Order, "the broker has no ordering"), (Ability::Stall, "nothing can be stalled")]
    }
}

/// An unavailable server fails each test, and a test that needs an absent ability neither passes nor fails.
#[tokio::test]
async fn tests_fail_or_are_skipped_without_a_server() {
    let fixture: Arc<dyn BrokerFixture> = Arc::new(NoServer);
    let mut absent = BTreeSet::new();
    for trial in trials(&fixture) {
        match trial.run().await {
            Outcome::Passed => panic!("{} passed without a server", trial.name()),
            Outcome::Failed(reason) => assert!(reason.contains("services up none"), "{reason}"),
            Outcome::Absent(missing) => {
                absent.insert(trial.name().to_owned());
                assert!(["Order", "Stall"].contains(&missing.what.as_str()), "{missing:?}");
            }
        }
    }
    let expected = [
        "delivery::concurrent_publishes_of_one_task_keep_their_order",
        "delivery::order_holds",
        "publish::lost_confirmation_returns_unknown_without_resending",
        "publish::stalled_publish_returns_unknown_at_its_deadline",
    ];
    assert_eq!(absent, expected.map(str::to_owned).into());
}

#[test]
fn names_are_unique_and_only_restart_tests_are_exclusive() {
    let fixture: Arc<dyn BrokerFixture> = Arc::new(NoServer);
    let trials = trials(&fixture);
    assert!(trials.iter().any(Trial::is_alone), "no test is exclusive");
    assert!(!trials.iter().all(Trial::is_alone), "every test is exclusive");
    let names: BTreeSet<_> = trials.iter().map(|trial| trial.name()).collect();
    assert_eq!(names.len(), trials.len());
    for trial in &trials {
        assert_eq!(trial.is_alone(), trial.name().contains("restart"), "{}", trial.name());
    }
}
