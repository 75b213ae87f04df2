//! The only code that acknowledges a delivery, and the evidence that it requires.

use aftercommit_core::driver::DeliveryId;
use aftercommit_core::{Delivery, Receipt, SettleError, Settled};

/// Evidence that one delivery may be acknowledged.
///
/// It is created after the fact that it records. It cannot be cloned or used for another delivery.
#[derive(Debug)]
pub(crate) struct Evidence {
    delivery: DeliveryId,
    #[expect(dead_code, reason = "it only makes the caller name its reason")]
    kind: EvidenceKind,
}

/// The reason that a delivery may be acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EvidenceKind {
    /// The transaction with the claim and the handler's writes has committed.
    Committed,
    /// The inbox has a committed record of the id.
    Duplicate,
    /// The broker confirmed and routed a copy, published as a dead letter, to a retry tier, or to the consumer itself.
    Published(Receipt),
    /// An operator discarded the dead letter.
    Discarded,
    /// The message is committed in the [failure table](crate::driver::failures), or has an inbox record.
    Stored,
}

impl Evidence {
    pub(crate) const fn new(delivery: &Delivery, kind: EvidenceKind) -> Self {
        Self { delivery: delivery.id(), kind }
    }
}

/// Acknowledges a delivery. Evidence for another delivery acknowledges nothing and returns [`SettleError::Lost`].
///
/// If this fails or is cancelled, at worst the message is redelivered and skipped as a duplicate.
pub(crate) async fn settle(delivery: Delivery, evidence: Evidence) -> Result<Settled, SettleError> {
    if delivery.id() != evidence.delivery {
        return Err(SettleError::lost("the evidence is for another delivery"));
    }
    #[expect(clippy::disallowed_methods, reason = "the evidence was checked above")]
    delivery.into_acker().ack().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Connection;

    #[tokio::test]
    async fn evidence_settles_its_own_delivery() {
        let connection = Connection::default();
        let delivery = connection.delivery("1", "k");
        let evidence = Evidence::new(&delivery, EvidenceKind::Committed);
        assert!(settle(delivery, evidence).await.is_ok());
        assert!(connection.has_acked());
    }

    #[tokio::test]
    async fn evidence_of_another_delivery_settles_nothing() {
        let connection = Connection::default();
        let one = connection.delivery("1", "k");
        let other = connection.delivery("1", "k");
        let evidence = Evidence::new(&other, EvidenceKind::Committed);
        assert!(matches!(settle(one, evidence).await, Err(SettleError::Lost { .. })));
        assert!(!connection.has_acked());
    }
}
