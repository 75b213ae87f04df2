//! One task owns the consumer. It acknowledges all settled messages as a group, then sends a request on the same
//! connection, whose response shows that the broker has read the acknowledgements. Workers do not wait for it; the
//! meter counts a message when the response arrives.
//!
//! The client does not set `TCP_NODELAY`, which can delay that exchange by 40 ms. aftercommit avoids the delay with an
//! extra request; this baseline does not.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use pulsar::consumer::Message;
use pulsar::proto::MessageIdData;
use pulsar::{Consumer, ConsumerOptions, Pulsar, SubType, TokioExecutor};
use tokio::select;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::client::{Client, Delivery};
use super::{CONSUMER, ID};
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::payload::sent_at;

/// If a local call to the client's task takes longer, assume that it is blocked until we read more messages.
const STUCK: Duration = Duration::from_millis(10);
/// The same for a round trip to the broker.
const SLICE: Duration = Duration::from_millis(500);

/// What a worker needs of a message.
pub(super) struct Read {
    id: String,
    body: Vec<u8>,
    position: MessageIdData,
    settled: mpsc::UnboundedSender<Settled>,
}

struct Settled {
    position: MessageIdData,
    sent_at: u64,
}

struct Reader {
    consumer: Consumer<Vec<u8>, TokioExecutor>,
    to_workers: mpsc::UnboundedSender<Result<Read>>,
    settle: mpsc::UnboundedSender<Settled>,
    settled: mpsc::UnboundedReceiver<Settled>,
    /// Messages read and not settled.
    open: usize,
    meter: Arc<Meter>,
}

pub(super) async fn open(url: &str, topic: &str, prefetch: u16, meter: &Arc<Meter>) -> Result<Client<Read>> {
    let client = Pulsar::builder(url, TokioExecutor).build().await?;
    let permits = u32::from(prefetch);
    let consumer = client
        .consumer()
        .with_topic(topic)
        .with_subscription(CONSUMER)
        .with_subscription_type(SubType::Shared)
        .with_batch_size(permits)
        .with_options(ConsumerOptions::default().with_receiver_queue_size(permits + 1))
        .build()
        .await?;
    let (to_workers, mut received) = mpsc::unbounded_channel();
    let (settle, settled) = mpsc::unbounded_channel();
    let meter = Arc::clone(meter);
    let mut reader = Reader { consumer, to_workers, settle, settled, open: 0, meter };
    let (leave, left) = oneshot::channel();
    let background = async move {
        reader.drive(usize::from(prefetch)).await?;
        // Keep the consumer open until the run has been verified.
        let _ = leave.send(reader.consumer);
        Ok(())
    };
    let closing = async move {
        left.await?.close().await?;
        drop(client);
        Ok(())
    };
    Ok(Client {
        deliveries: stream::poll_fn(move |context| received.poll_recv(context)).boxed(),
        background: background.boxed(),
        closing: closing.boxed(),
    })
}

impl Reader {
    /// Until the last message is confirmed.
    async fn drive(&mut self, prefetch: usize) -> Result<()> {
        let done = self.meter.done().clone();
        let mut group = Vec::new();
        while !done.is_cancelled() {
            select! {
                biased;
                _ = self.settled.recv_many(&mut group, usize::MAX) => self.acknowledge(&mut group).await?,
                next = self.consumer.next(), if self.open < prefetch => match next {
                    Some(message) => self.dispatch(message?)?,
                    None => return Err(Error::new("the subscription ended")),
                },
            }
        }
        Ok(())
    }

    fn dispatch(&mut self, message: Message<Vec<u8>>) -> Result<()> {
        let Message { message_id, payload, .. } = message;
        let id = payload.metadata.properties.into_iter().find(|property| property.key == ID);
        let id = id.ok_or_else(|| Error::new("received a message without an id"))?.value;
        let (body, position, settled) = (payload.data, message_id.id, self.settle.clone());
        self.open += 1;
        // The receiver is gone if another task has failed.
        let _ = self.to_workers.send(Ok(Read { id, body, position, settled }));
        Ok(())
    }

    async fn acknowledge(&mut self, group: &mut Vec<Settled>) -> Result<()> {
        self.open -= group.len();
        for settled in &*group {
            self.consumer.ack_with_id("", settled.position.clone()).await?;
        }
        // The client's task blocks while its message queue is full, and our commands wait behind it.
        loop {
            self.read_all()?;
            if let Ok(here) = timeout(STUCK, self.consumer.connections()).await {
                break drop(here?);
            }
        }
        loop {
            self.read_all()?;
            if let Ok(answer) = timeout(SLICE, self.consumer.get_last_message_id()).await {
                break drop(answer?);
            }
        }
        for settled in group.drain(..) {
            self.meter.confirmed(settled.sent_at);
        }
        Ok(())
    }

    /// Reads all available messages, even beyond the prefetch.
    fn read_all(&mut self) -> Result<()> {
        while let Some(Some(message)) = self.consumer.next().now_or_never() {
            self.dispatch(message?)?;
        }
        Ok(())
    }
}

impl Delivery for Read {
    fn id(&self) -> Result<&str> {
        Ok(&self.id)
    }

    fn body(&self) -> &[u8] {
        &self.body
    }

    async fn confirm(&self, _meter: &Meter) -> Result<()> {
        let settled = Settled { position: self.position.clone(), sent_at: sent_at(&self.body) };
        self.settled.send(settled).map_err(|_| Error::new("the acknowledging task has stopped"))
    }
}
