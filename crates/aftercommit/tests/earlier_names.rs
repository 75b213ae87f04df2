//! The earlier names do what the standard ones do, without a warning.
#![cfg(feature = "sqlite")]
#![deny(deprecated)]
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::time::Duration;

use aftercommit::core::Finding;
use aftercommit::inbox::{Complaint, HealthIssue};
use aftercommit::outbox::{ClaimRequest, Orders, Relay, Wanted};
use aftercommit::sql::SqliteInbox;
use aftercommit::{Consumer, MissingId, RetryPolicy, Router};

const TIME: Duration = Duration::from_secs(7);

#[test]
fn types_and_values_are_the_same() {
    let policy = RetryPolicy::default;
    let earlier = policy().with_held(TIME).with_starts(9).unwrap();
    assert_eq!(earlier, policy().with_max_local_delay(TIME).with_crash_limit(9).unwrap());
    assert_ne!(earlier, policy());
    assert!(matches!(MissingId::MakeUp, MissingId::GENERATE));
    let finding = Finding::warn("the queue", "it is missing", "declare it");
    assert_eq!(finding.fix(), finding.mend);

    let _: fn(Complaint) -> HealthIssue = |issue| issue;
    let orders = Orders::default();
    let request: ClaimRequest<'_> = Wanted::new(3, &orders);
    assert_eq!(request.most, 3);
}

#[tokio::test]
async fn builders_store_the_same_settings() {
    let folder = tempfile::tempdir().unwrap();
    let inbox = SqliteInbox::open(folder.path().join("shop.db"), Default::default()).await.unwrap();
    let (consumer, relay) = (|| Consumer::new(inbox.clone(), Router::new()), || Relay::new(inbox.outbox()));
    let earlier = format!("{:?}", (consumer().shutdown_within(TIME), relay().shutdown_within(TIME)));
    assert_eq!(earlier, format!("{:?}", (consumer().shutdown_timeout(TIME), relay().shutdown_timeout(TIME))));
    assert_eq!(earlier.matches(": 7s").count(), 2, "{earlier}");
}
