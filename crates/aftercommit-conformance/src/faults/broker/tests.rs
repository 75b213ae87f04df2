use std::sync::Arc;

use aftercommit_core::driver::Progress;
use aftercommit_core::driver::handover::Handover;
use aftercommit_core::{Broker, BrokerError, Finding, Publisher, Source, Subscription};
use async_trait::async_trait;

use crate::faults::{FaultyBroker, Script};

/// A broker whose results differ from the defaults of the optional methods.
struct Capable;

fn cannot_open() -> BrokerError {
    BrokerError::Topology { place: "orders".to_owned(), reason: "it is missing".to_owned(), source: None }
}

#[async_trait]
impl Broker for Capable {
    fn product(&self) -> &'static str {
        "capable"
    }

    async fn declare(&self, _: &Subscription) -> Result<(), BrokerError> {
        Ok(())
    }

    async fn check(&self, _: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        Ok(Vec::new())
    }

    async fn source(&self, _: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        Err(cannot_open())
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        Err(cannot_open())
    }

    async fn diagnose(&self, _: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        Ok(vec![Finding::warn("orders", "it has one replica", "add one")])
    }

    async fn lag(&self, _: &Subscription) -> Result<Option<u64>, BrokerError> {
        Ok(Some(7))
    }

    async fn progress(&self, _: &Subscription) -> Result<Progress, BrokerError> {
        Ok(Progress::Depth(9))
    }

    fn handover(&self) -> Option<&dyn Handover> {
        Some(self)
    }
}

#[async_trait]
impl Handover for Capable {
    async fn close(&self, queues: &[&str]) -> Result<Option<String>, BrokerError> {
        Ok(Some(format!("{} has a publisher", queues[0])))
    }
}

#[tokio::test]
async fn optional_methods_reach_the_wrapped_broker() {
    let broker = FaultyBroker::new(Arc::new(Capable), Script::record());
    let subscription = Subscription::new("billing", "orders").unwrap();
    assert_eq!(broker.diagnose(&subscription).await.unwrap()[0].fix(), "add one");
    assert_eq!(broker.lag(&subscription).await.unwrap(), Some(7));
    assert_eq!(broker.progress(&subscription).await.unwrap(), Progress::Depth(9));
    let handover = broker.handover().expect("the wrapper should forward the handover");
    assert_eq!(handover.close(&["orders"]).await.unwrap().unwrap(), "orders has a publisher");
}
