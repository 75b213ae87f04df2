//! The bare gRPC calls, without renewal: one loop receives, and another acknowledges all settled messages in one
//! request. Workers do not wait for it; the meter counts a message when the response arrives.

use std::sync::Arc;

use aftercommit_rocketmq::Config;
use aftercommit_rocketmq::driver::{self, Member, Session, proto};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::sync::{Semaphore, mpsc};

use super::client::{Client, Delivery};
use super::{CONSUMER, ID};
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::payload::sent_at;

/// The most messages that one receive returns.
pub(crate) const BATCH: usize = 32;

/// The receipt of a message, and when it was sent.
type Settled = (proto::AckMessageEntry, u64);

pub(super) struct Read {
    message: proto::Message,
    settled: mpsc::UnboundedSender<Settled>,
}

/// Registers a member of the topic's group, on its only broker.
pub(crate) async fn register(url: &str, topic: &str) -> Result<(Arc<Member>, Session)> {
    let client = driver::Client::new(Arc::new(Config::new(url)?))?;
    let route = client.route(topic).await?;
    let broker = route.brokers.first().ok_or_else(|| Error::new("the topic has no broker"))?;
    let member = client.member(broker, topic, &format!("{topic}--{CONSUMER}"), "*");
    Ok((Arc::clone(&member), member.register().await?))
}

pub(crate) fn receipt(message: &proto::Message) -> Result<proto::AckMessageEntry> {
    let system = message.system_properties.as_ref().ok_or_else(|| Error::new("no receipt handle"))?;
    let (message_id, receipt_handle) = (system.message_id.clone(), system.receipt_handle.clone());
    Ok(proto::AckMessageEntry { message_id, receipt_handle, status: None })
}

pub(super) async fn open(url: &str, topic: &str, prefetch: u16, meter: &Arc<Meter>) -> Result<Client<Read>> {
    let (member, session) = register(url, topic).await?;
    let (to_workers, mut received) = mpsc::unbounded_channel();
    let (settle, mut settled) = mpsc::unbounded_channel::<Settled>();
    let meter = Arc::clone(meter);
    let background = async move {
        let slots = Semaphore::new(prefetch.into());
        let batch = BATCH.min(prefetch.into());
        let receiving = async {
            loop {
                slots.acquire_many(u32::try_from(batch)?).await?.forget();
                let messages = session.receive(batch).await?;
                slots.add_permits(batch - messages.len());
                for message in messages {
                    // The receiver is gone if another task has failed.
                    let _ = to_workers.send(Ok(Read { message, settled: settle.clone() }));
                }
            }
        };
        let acknowledging = async {
            let mut group = Vec::new();
            while settled.recv_many(&mut group, usize::MAX).await > 0 {
                let (receipts, times): (Vec<_>, Vec<_>) = group.drain(..).unzip();
                member.ack(receipts).await?.into_iter().collect::<Result<(), _>>()?;
                slots.add_permits(times.len());
                times.into_iter().for_each(|sent_at| meter.confirmed(sent_at));
            }
            Ok(())
        };
        tokio::select! {
            () = meter.done().cancelled() => Ok(()),
            ended = receiving => ended,
            ended = acknowledging => ended,
            error = session.keep_alive() => Err(error.into()),
        }
    };
    Ok(Client {
        deliveries: stream::poll_fn(move |context| received.poll_recv(context)).boxed(),
        background: background.boxed(),
        closing: async { Ok(()) }.boxed(),
    })
}

impl Delivery for Read {
    fn id(&self) -> Result<&str> {
        let id = self.message.user_properties.get(ID);
        id.map(String::as_str).ok_or_else(|| Error::new("received a message without an id"))
    }

    fn body(&self) -> &[u8] {
        &self.message.body
    }

    async fn confirm(&self, _meter: &Meter) -> Result<()> {
        let sent = self.settled.send((receipt(&self.message)?, sent_at(self.body())));
        sent.map_err(|_| Error::new("the acknowledging task has stopped"))
    }
}
