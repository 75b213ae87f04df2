//! One task that has the consumer. It acknowledges what workers have settled, as many messages at once as there are, then
//! asks a question over the same connection: its answer says that the broker has read the acknowledgements. A worker does not
//! wait for that; the meter counts a message when its group was answered.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use pulsar::consumer::Message;
use pulsar::proto::MessageIdData;
use pulsar::{Consumer, ConsumerOptions, Pulsar, SubType, TokioExecutor};
use tokio::select;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::wire::{Delivery, Wire};
use super::{CONSUMER, ID};
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::payload::sent_at;

/// How long the client's own task may take for what needs no broker, before it is taken to wait for us to read.
const STUCK: Duration = Duration::from_millis(10);
/// The same for the broker's answer.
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

pub(super) async fn open(url: &str, topic: &str, prefetch: u16, meter: &Arc<Meter>) -> Result<Wire<Read>> {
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
    let beside = async move {
        reader.drive(usize::from(prefetch)).await?;
        // It stays until somebody has looked from outside.
        let _ = leave.send(reader.consumer);
        Ok(())
    };
    let closing = async move {
        left.await?.close().await?;
        drop(client);
        Ok(())
    };
    Ok(Wire {
        deliveries: stream::poll_fn(move |context| received.poll_recv(context)).boxed(),
        beside: beside.boxed(),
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
                    Some(message) => self.hand_out(message?)?,
                    None => return Err(Error::new("the subscription ended")),
                },
            }
        }
        Ok(())
    }

    fn hand_out(&mut self, message: Message<Vec<u8>>) -> Result<()> {
        let Message { message_id, payload, .. } = message;
        let id = payload.metadata.properties.into_iter().find(|property| property.key == ID);
        let id = id.ok_or_else(|| Error::new("a message without an id"))?.value;
        let (body, position, settled) = (payload.data, message_id.id, self.settle.clone());
        self.open += 1;
        // Nobody takes any more after an error elsewhere.
        let _ = self.to_workers.send(Ok(Read { id, body, position, settled }));
        Ok(())
    }

    async fn acknowledge(&mut self, group: &mut Vec<Settled>) -> Result<()> {
        self.open -= group.len();
        for settled in &*group {
            self.consumer.ack_with_id("", settled.position.clone()).await?;
        }
        // The client's task stands still while its queue of messages is full, and what it is told waits behind them.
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

    /// What is here, whether there is room or not.
    fn read_all(&mut self) -> Result<()> {
        while let Some(Some(message)) = self.consumer.next().now_or_never() {
            self.hand_out(message?)?;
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
        self.settled.send(settled).map_err(|_| Error::new("nobody acknowledges any more"))
    }
}
