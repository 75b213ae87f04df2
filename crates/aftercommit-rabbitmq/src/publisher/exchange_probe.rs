//! Looks whether an exchange is there: the broker answers a publish to a missing one by closing the channel under all others.
//!
//! It closes the channel of a look as well. lapin keeps the reason under the channel's number and tells it to the next channel
//! that has the number, once all have been in use: none opens any more on such a connection. So a connection is replaced before
//! that.

use std::sync::Arc;

use aftercommit_core::BrokerError;
use lapin::ExchangeKind;
use lapin::options::ExchangeDeclareOptions;
use lapin::types::{FieldTable, ShortString};
use tokio::sync::Mutex;

use crate::client::Link;
use crate::config::Config;

pub(super) struct Scout {
    config: Arc<Config>,
    used: Mutex<Used>,
}

struct Used {
    link: Arc<Link>,
    looks: u16,
}

impl Scout {
    /// The first looks are made on this connection.
    pub(super) fn new(config: Arc<Config>, link: Arc<Link>) -> Self {
        Self { config, used: Mutex::new(Used { link, looks: 0 }) }
    }

    /// The inner error is the broker's answer to the look.
    pub(super) async fn look(&self, exchange: ShortString) -> Result<Result<(), lapin::Error>, BrokerError> {
        let link = self.link().await?;
        link.on_channel(&self.config, async |channel| {
            let options = ExchangeDeclareOptions { passive: true, ..ExchangeDeclareOptions::default() };
            channel.exchange_declare(exchange, ExchangeKind::Topic, options, FieldTable::default()).await
        })
        .await
    }

    async fn link(&self) -> Result<Arc<Link>, BrokerError> {
        let mut used = self.used.lock().await;
        let connection = used.link.connection();
        // The other half is for looks side by side and for publishing.
        if used.looks >= connection.configuration().channel_max() / 2 || !connection.status().connected() {
            let link = Arc::new(Link::open(&self.config, "publisher, looking for exchanges").await?);
            let before = std::mem::replace(&mut *used, Used { link, looks: 0 });
            if let Some(link) = Arc::into_inner(before.link) {
                link.close(None).await;
            }
        }
        used.looks += 1;
        Ok(Arc::clone(&used.link))
    }

    /// Ends the connection of the last looks.
    pub(super) async fn end(&self) {
        self.used.lock().await.link.close(None).await;
    }
}
