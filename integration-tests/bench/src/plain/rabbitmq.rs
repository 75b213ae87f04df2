use futures_util::StreamExt as _;
use lapin::message::Delivery as Incoming;
use lapin::options::{BasicAckOptions, BasicConsumeOptions, BasicQosOptions};
use lapin::types::FieldTable;
use lapin::{Connection, ConnectionProperties};

use super::client::{Client, Delivery};
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::payload::sent_at;

pub(super) async fn open(url: &str, queue: &str, prefetch: u16) -> Result<Client<Incoming>> {
    let connection = Connection::connect(url, ConnectionProperties::default()).await?;
    let channel = connection.create_channel().await?;
    channel.basic_qos(prefetch, BasicQosOptions::default()).await?;
    let options = BasicConsumeOptions::default();
    let consumer = channel.basic_consume(queue.into(), "".into(), options, FieldTable::default()).await?;
    let closing = async move {
        connection.close(200, "closed".into()).await?;
        // Otherwise the last worker to exit would close the channel while the connection is closing.
        drop(channel);
        Ok(())
    };
    Ok(Client {
        deliveries: consumer.map(|delivery| Ok(delivery?)).boxed(),
        background: Box::pin(std::future::ready(Ok(()))),
        closing: Box::pin(closing),
    })
}

impl Delivery for Incoming {
    fn id(&self) -> Result<&str> {
        let id = self
            .properties
            .message_id()
            .as_ref()
            .ok_or_else(|| Error::new("received a message without an id"))?;
        Ok(id.as_str())
    }

    fn body(&self) -> &[u8] {
        &self.data
    }

    /// Acknowledges on the delivery's channel. The ack counts as confirmed once it is written.
    async fn confirm(&self, meter: &Meter) -> Result<()> {
        if !self.ack(BasicAckOptions::default()).await? {
            return Err(Error::new("failed to acknowledge a message"));
        }
        meter.confirmed(sent_at(&self.data));
        Ok(())
    }
}
