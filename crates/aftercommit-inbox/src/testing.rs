//! A fake broker connection and a scheduler for unit tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_core::{
    Acker, Capabilities, Delivery, Message, Redelivered, Redelivery, SettleError, Settled, Subscription,
};
use async_trait::async_trait;
use metrics::Counter;
use tokio::time::Instant;

use crate::dispatch::Dispatch;
use crate::metrics::Metrics;
use crate::scheduler::Scheduler;
use crate::scheduler::breaker::{Breaker, Selection, Settings};
use crate::scheduler::holds::Until;

/// All deliveries of a connection are lost when it ends.
#[derive(Clone, Default)]
pub(crate) struct Connection {
    ended: Arc<AtomicBool>,
    acked: Arc<AtomicBool>,
}

impl Connection {
    pub(crate) fn deliver(&self, message: Message) -> Delivery {
        Delivery::new(Arc::new(message), Redelivered::No, Box::new(self.clone()))
    }

    pub(crate) fn delivery(&self, id: &str, key: &str) -> Delivery {
        delivery(id, Some(key)).map_acker(|_| Box::new(self.clone()))
    }

    pub(crate) fn end(&self) {
        self.ended.store(true, Ordering::SeqCst);
    }

    pub(crate) fn has_acked(&self) -> bool {
        self.acked.load(Ordering::SeqCst)
    }
}

#[async_trait]
impl Acker for Connection {
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        self.acked.store(true, Ordering::SeqCst);
        Ok(Settled::Confirmed)
    }

    async fn give_back(self: Box<Self>, _: Redelivery) -> Result<Settled, SettleError> {
        Ok(Settled::Confirmed)
    }

    fn is_lost(&self) -> bool {
        self.ended.load(Ordering::SeqCst)
    }
}

pub(crate) fn delivery(id: &str, key: Option<&str>) -> Delivery {
    let mut message = Message::new("").with_id(id.to_owned());
    message.key = key.map(|key| key.to_owned().into());
    Connection::default().deliver(message)
}

pub(crate) fn ids(deliveries: &[Delivery]) -> Vec<String> {
    deliveries
        .iter()
        .map(|delivery| String::from_utf8_lossy(delivery.message.id.as_deref().unwrap_or_default()).into())
        .collect()
}

pub(crate) fn dispatch(lanes: usize) -> Dispatch {
    dispatch_counting_lost(lanes, Counter::noop())
}

pub(crate) fn dispatch_counting_lost(lanes: usize, lost: Counter) -> Dispatch {
    let subscription = Subscription::new("billing", "orders").unwrap().unordered();
    let now = Instant::now();
    let settings = Settings { selection: Selection::None, ..Settings::default() };
    let breaker = Breaker::new(settings, &subscription, "any", now);
    let mut metrics = Metrics::new(&subscription.consumer, "any");
    Arc::get_mut(&mut metrics).unwrap().lost = lost;
    Dispatch::new(
        Scheduler::new(lanes, &Capabilities::new("any", 100), &subscription.retry, breaker, metrics, now),
        lanes,
    )
}

/// Ends the first lane's batch with the key `k` blocked behind these deliveries.
pub(crate) fn block(dispatch: &Dispatch, until: Until, deliveries: Vec<Delivery>) {
    dispatch.lock().hold(0, Some(b"k"), until, deliveries);
    dispatch.update(|scheduler, now| scheduler.finish(0, &[], None, now));
}
