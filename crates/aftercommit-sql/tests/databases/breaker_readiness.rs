//! An open circuit breaker stops failing readiness when its messages are gone, although none succeeds.

use aftercommit_core::{Broker as _, Failure};
use aftercommit_model_store::Edit;
use test_support::model::in_virtual_time;

use crate::database::{Database, Store as _};
use crate::harness::{Harness, Mode, billing_orders, eventually, message, stop};

#[test]
fn consumer_is_ready_once_its_failing_messages_are_removed() {
    let plain = billing_orders();
    for subscription in [plain.clone(), plain.failures_in_database()] {
        for mode in [Mode::Single, Mode::Lease] {
            in_virtual_time(async {
                let database = Database::model().await;
                let it = Harness::new(&database, subscription.clone()).await;
                for key in ["a", "b", "c", "d", "e"] {
                    it.recorder.fail(&format!("{key}-1"), 1000, Failure::transient);
                    it.send([message(key, 1)]).await;
                }
                let running = it.start(it.consumer(mode).await.circuit_breaker()).await;
                let parts =
                    async || Vec::from_iter(running.health().not_ready().iter().map(|issue| issue.part));
                eventually(parts, vec!["circuit breaker"]).await;

                database.store.edit(Edit::Clear).await;
                it.broker.delete_queue("orders");
                it.broker.declare(&subscription).await.unwrap();
                eventually(parts, vec![]).await;
                assert!(it.recorder.succeeded().is_empty());
                stop(running).await;
            });
        }
    }
}
