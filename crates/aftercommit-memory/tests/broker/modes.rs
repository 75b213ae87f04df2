//! Faults of one client, the observer and replays, with every distribution.

use std::sync::Arc;

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::{Broker, FailureClass, PublishError, Redelivered, Redelivery, SettleError};
use aftercommit_inbox::dead_letters::{Bulk, DeadLetterFilter, DeadLetters};
use aftercommit_memory::driver::{Activity, Change, Distribution, Loss, QueueKind};

use crate::support::{MODES, ack, broker, id, join, message, order, publish, receive, subscription};

#[tokio::test(start_paused = true)]
async fn disconnect_affects_only_its_client_and_outlasts_a_restart() {
    for mode in MODES {
        let broker = broker(mode).await;
        let ((client, mut frozen), (_, mut other)) = (join(&broker).await, join(&broker).await);
        publish(&broker, [order("a1")]).await;
        let [stale] = receive(&mut frozen, ["a1"]).await;
        client.disconnect();
        let _taken = receive(&mut other, ["a1"]).await;
        broker.restart();
        assert!(!frozen.health().is_up() && other.health().is_up() && client.publisher().await.is_err());
        client.reconnect();
        assert!(frozen.health().is_up() && stale.is_lost(), "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lost_request_has_no_effect_and_lost_confirmation_hides_one() {
    for mode in MODES {
        let broker = broker(mode).await;
        let (client, mut source) = join(&broker).await;
        for loss in [Loss::Publish, Loss::PublishConfirmation, Loss::Ack, Loss::AckConfirmation] {
            client.lose_next(loss);
        }
        publish(&broker, [order("a1")]).await;
        for id in ["a2", "a3"] {
            let result = client.publisher().await.unwrap().publish(order(id)).await;
            assert!(matches!(result, Err(PublishError::Unknown { .. })), "{result:?}");
        }
        let [a1, _a3] = receive(&mut source, ["a1", "a3"]).await;
        assert_eq!(ack(a1).await.is_ok(), mode == Distribution::SingleActive);
        let [a1, a3] = receive(&mut source, ["a1", "a3"]).await;
        assert!(matches!(ack(a1).await, Err(SettleError::Backend(_))));
        ack(a3).await.unwrap();
        assert!(broker.messages().is_empty(), "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn observer_sees_each_change_with_its_client() {
    for mode in MODES {
        let broker = broker(mode).await;
        let (sender, changes) = std::sync::mpsc::channel();
        broker.observe(move |activity| {
            if let Activity::Message { client, change, entry, .. } = activity {
                sender.send((*client, *change, entry.kind)).unwrap();
            }
        });
        let (client, mut source) = join(&broker).await;
        let delay = subscription().retry.tiers()[0];
        publish(&broker, broker.again(&subscription(), message("a1"), delay)).await;
        assert_eq!(changes.try_recv(), Ok((broker.client_id(), Change::Stored, QueueKind::RetryTier(delay))));
        let [first] = receive(&mut source, ["a1"]).await;
        first.release(Redelivery::After(delay)).await.unwrap();
        broker.cut_connections();
        let [second] = receive(&mut source, ["a1"]).await;
        let expected = [
            Change::Delivered(Redelivered::No),
            Change::Released(Redelivery::After(delay)),
            Change::Requeued,
            Change::Delivered(second.redelivered),
            Change::Acknowledged(ack(second).await.unwrap()),
            Change::Removed,
        ];
        let expected = expected.map(|change| (client.client_id(), change, QueueKind::Source));
        assert_eq!(Vec::from_iter(changes.try_iter()), expected, "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn replay_delivers_the_selected_dead_letters_and_keeps_the_others() {
    for mode in MODES {
        let broker = broker(mode).await;
        let mut diagnostics = Diagnostics::new(subscription().consumer, FailureClass::Poison, "bad");
        let dead_letter = |id: &str| {
            diagnostics.message_id = Some(id.to_owned());
            diagnostics.dead_letter(&message(id), broker.dead_letter(&subscription()))
        };
        publish(&broker, ["z1", "a1", "z2", "a2"].map(dead_letter)).await;
        let dead_letters = DeadLetters::new(Arc::new(broker.connect()), subscription());
        dead_letters
            .run(&DeadLetterFilter::new().key("a"), &Bulk::replay().force_overtaken(true), |_, _, _| {})
            .await
            .unwrap();
        let (_, mut source) = join(&broker).await;
        for delivery in receive(&mut source, ["a1", "a2"]).await {
            ack(delivery).await.unwrap();
        }
        let remaining = broker.messages();
        let remaining = Vec::from_iter(remaining.iter().map(|entry| (id(&entry.message), entry.kind)));
        assert_eq!(remaining, ["z1", "z2"].map(|id| (id, QueueKind::DeadLetters)), "{mode:?}");
    }
}
