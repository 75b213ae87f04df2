//! A starting or stopping broker may return metadata without brokers. librdkafka then forgets all brokers, including
//! the bootstrap servers, and would never reconnect.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use aftercommit_core::{BoxError, Destination, Message, Outgoing, SettleError};
use aftercommit_end_to_end::until::{TIMEOUT, until, until_true};
use aftercommit_kafka::connect;

use super::fixture::{SHORT_SESSION, Setup, ack, config_at, ids};
use super::protocol_proxy::{Action, Interceptor, KafkaProxy, Kind};
use crate::support::TestResult;

trials! { "empty_metadata":
    source_recovers_from_metadata_without_brokers,
    publisher_recovers_from_metadata_without_brokers,
}

async fn source_recovers_from_metadata_without_brokers() -> TestResult {
    let setup = Setup::new(1).await?;
    let no_brokers = Arc::<NoBrokers>::default();
    let proxy = KafkaProxy::start(setup.server.listener()?, no_brokers.clone()).await?;
    // A client without brokers cannot leave its group, so its replacement waits for the session timeout.
    let mut source = setup.source(config_at(&proxy.bootstrap()).with_session_timeout(SHORT_SESSION)?).await?;
    let settling = async {
        loop {
            for delivery in source.recv(1).await? {
                match ack(delivery).await {
                    // A lost delivery is redelivered, unless only the commit response was lost.
                    Ok(_) | Err(SettleError::Lost { .. }) => {}
                    Err(error) => return Err::<(), BoxError>(error.into()),
                }
            }
        }
    };
    let sending = async {
        for id in ids(0..TIMES) {
            setup.send(0, [id]).await?;
            setup.until_no_lag().await;
            no_brokers.apply_once().await;
        }
        setup.send(0, ids(TIMES..TIMES + 1)).await?;
        setup.until_no_lag().await;
        Ok::<_, BoxError>(())
    };
    tokio::select! {
        ended = settling => ended?,
        sent = sending => sent?,
    }
    source.close().await?;
    Ok(())
}

async fn publisher_recovers_from_metadata_without_brokers() -> TestResult {
    let setup = Setup::new(1).await?;
    let no_brokers = Arc::<NoBrokers>::default();
    let proxy = KafkaProxy::start(setup.server.listener()?, no_brokers.clone()).await?;
    // Recovery must not depend on a publish reaching its deadline.
    let config = config_at(&proxy.bootstrap()).with_publish_deadline(TIMEOUT * 2)?;
    let publisher = until("a publisher", TIMEOUT, || async {
        let opened = async { connect(config.clone()).await?.publisher().await };
        opened.await.map_err(|error| error.to_string())
    })
    .await;
    for _ in 0..TIMES {
        until("a publish succeeds", TIMEOUT, || async {
            let to = Outgoing::new(Destination::new(&*setup.topic), Message::new("m"));
            publisher.publish(to).await.map(drop).map_err(|error| error.to_string())
        })
        .await;
        no_brokers.apply_once().await;
    }
    Ok(())
}

/// Repeated because librdkafka sometimes recovers by chance.
const TIMES: usize = 12;

/// Removes the brokers from metadata responses.
#[derive(Default)]
struct NoBrokers {
    is_active: AtomicBool,
    rewritten: AtomicUsize,
}

impl NoBrokers {
    async fn apply_once(&self) {
        let before = self.rewritten.load(Ordering::SeqCst);
        self.is_active.store(true, Ordering::SeqCst);
        let was_requested = || self.rewritten.load(Ordering::SeqCst) > before;
        until_true("the client requests metadata", TIMEOUT, was_requested).await;
        self.is_active.store(false, Ordering::SeqCst);
    }
}

impl Interceptor for NoBrokers {
    fn request(&self, _: Kind, _: &[u8]) -> Action {
        Action::Forward
    }

    fn response(&self, kind: Kind, response: Vec<u8>) -> Vec<u8> {
        if kind.key != Kind::METADATA || !self.is_active.load(Ordering::SeqCst) {
            return response;
        }
        self.rewritten.fetch_add(1, Ordering::SeqCst);
        without_brokers(kind, &response)
    }
}

/// Empties the broker list of a metadata response of version 9 or later.
fn without_brokers(kind: Kind, response: &[u8]) -> Vec<u8> {
    assert!(kind.version >= 9, "unsupported response version {}", kind.version);
    // Correlation id, tagged fields and throttle time.
    let (head, mut rest) = response.split_at(4 + 1 + 4);
    for _ in 0..length(&mut rest) {
        skip(&mut rest, 4);
        text(&mut rest);
        skip(&mut rest, 4);
        // The rack, then empty tagged fields.
        text(&mut rest);
        assert_eq!(rest[0], 0, "tags");
        skip(&mut rest, 1);
    }
    [head, &[1], rest].concat()
}

fn skip(rest: &mut &[u8], bytes: usize) {
    *rest = &rest[bytes..];
}

/// Reads a compact length: an unsigned varint minus one.
fn length(rest: &mut &[u8]) -> usize {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = rest[0];
        skip(rest, 1);
        number |= usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return number.saturating_sub(1);
        }
        shift += 7;
    }
}

fn text(rest: &mut &[u8]) {
    let bytes = length(rest);
    skip(rest, bytes);
}
