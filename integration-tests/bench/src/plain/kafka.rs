//! One thread polls, and another commits everything settled since its last commit. Workers do not wait for the commit;
//! the meter counts a message when the commit returns.

mod settled;

use std::sync::Arc;
use std::thread;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::message::{BorrowedMessage, Headers as _, Message as _};
use rdkafka::{Offset, TopicPartitionList};
use tokio::sync::{mpsc, oneshot};

use super::client::{Client, Delivery};
use super::{ID, Shape, group};
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::payload::sent_at;
use settled::{IDLE, Settled};

/// What a worker needs of a record.
pub(super) struct Read {
    id: String,
    body: Vec<u8>,
    offset: i64,
    settled: Arc<Settled>,
}

pub(super) fn open(bootstrap: &str, topic: &str, shape: Shape, meter: &Arc<Meter>) -> Result<Client<Read>> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", group(topic))
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .create()?;
    consumer.subscribe(&[topic])?;
    let (consumer, settled) = (Arc::new(consumer), Arc::new(Settled::default()));
    // Messages held by workers count towards the prefetch.
    let room = usize::from(shape.prefetch).saturating_sub(shape.connections * shape.batch).max(1);
    let (send, mut received) = mpsc::channel(room);
    let reading = {
        let (consumer, settled, meter) = (Arc::clone(&consumer), Arc::clone(&settled), Arc::clone(meter));
        on_a_thread("plain poll", move || read(&consumer, &settled, &send, &meter))?
    };
    let (topic, meter) = (topic.to_owned(), Arc::clone(meter));
    let committing = on_a_thread("plain commit", move || commit(&consumer, &topic, &settled, &meter))?;
    let background = async {
        let (read, committed) = futures_util::future::try_join(reading, committing).await?;
        read.and(committed)
    };
    Ok(Client {
        deliveries: stream::poll_fn(move |context| received.poll_recv(context)).boxed(),
        background: background.boxed(),
        closing: std::future::ready(Ok(())).boxed(),
    })
}

type ThreadResult = oneshot::Receiver<Result<()>>;

fn on_a_thread(name: &str, work: impl FnOnce() -> Result<()> + Send + 'static) -> Result<ThreadResult> {
    let (sender, receiver) = oneshot::channel();
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        // The receiver is gone if another task has failed.
        let _ = sender.send(work());
    })?;
    Ok(receiver)
}

/// Polls until the run is done or the workers have stopped.
fn read(
    consumer: &BaseConsumer,
    settled: &Arc<Settled>,
    send: &mpsc::Sender<Result<Read>>,
    meter: &Meter,
) -> Result<()> {
    while !meter.done().is_cancelled() && !send.is_closed() {
        let Some(polled) = consumer.poll(IDLE) else { continue };
        let read = record(&polled?, settled)?;
        settled.deliver(read.offset, sent_at(&read.body));
        if send.blocking_send(Ok(read)).is_err() {
            break;
        }
    }
    settled.close();
    Ok(())
}

fn record(message: &BorrowedMessage<'_>, settled: &Arc<Settled>) -> Result<Read> {
    let mut headers = message.headers().into_iter().flat_map(|headers| headers.iter());
    let id = headers.find(|header| header.key == ID).and_then(|header| header.value);
    let id = id.ok_or_else(|| Error::new("received a message without an id"))?;
    if message.partition() != 0 {
        return Err(Error::new("the topic must have exactly one partition"));
    }
    Ok(Read {
        id: std::str::from_utf8(id)?.to_owned(),
        body: message.payload().unwrap_or_default().to_owned(),
        offset: message.offset(),
        settled: Arc::clone(settled),
    })
}

/// Commits until the last message is confirmed or polling has stopped.
fn commit(consumer: &BaseConsumer, topic: &str, settled: &Settled, meter: &Meter) -> Result<()> {
    while let Some(covered) = settled.wait(meter.done()) {
        let Some(last) = covered.last() else { continue };
        let mut position = TopicPartitionList::new();
        position.add_partition_offset(topic, 0, Offset::Offset(last.number + 1))?;
        consumer.commit(&position, CommitMode::Sync)?;
        for entry in covered {
            meter.confirmed(entry.sent_at);
        }
    }
    Ok(())
}

impl Delivery for Read {
    fn id(&self) -> Result<&str> {
        Ok(&self.id)
    }

    fn body(&self) -> &[u8] {
        &self.body
    }

    async fn confirm(&self, _meter: &Meter) -> Result<()> {
        self.settled.settle(self.offset);
        Ok(())
    }
}
