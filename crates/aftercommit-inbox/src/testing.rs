//! A fake broker connection for unit tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_core::{Acker, Delivery, Message, Redelivered, Redelivery, SettleError, Settled};
use async_trait::async_trait;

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
