//! A payload that is altered between the broker and the client.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_pulsar::Config;
use test_support::pulsar::server::with_long_timeouts;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{Topic, number, take, until_down, until_up};

const SENT: usize = 100_200_300;

/// Forwards one connection, and turns the first digit of the number into a 9 while the flag is set.
async fn forward(mut client: TcpStream, port: u16, corrupts: Arc<AtomicBool>) -> std::io::Result<()> {
    let mut broker = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    let ((mut from_client, mut to_client), (mut from_broker, mut to_broker)) =
        (client.split(), broker.split());
    let downstream = async {
        let (mut buffer, sent) = (vec![0; 65_536], SENT.to_string());
        while let length @ 1.. = from_broker.read(&mut buffer).await? {
            let found = buffer[..length].windows(sent.len()).position(|bytes| bytes == sent.as_bytes());
            if let Some(at) = found.filter(|_| corrupts.load(Ordering::SeqCst)) {
                buffer[at] = b'9';
            }
            to_client.write_all(&buffer[..length]).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = downstream => ended,
        ended = tokio::io::copy(&mut from_client, &mut to_broker) => ended.map(drop),
    }
}

#[tokio::test]
async fn corrupted_message_is_not_delivered_and_health_is_down() {
    let topic = Topic::new("corrupted", None).await;
    let route = topic.server.listener().unwrap();
    let (advertised, port) = (route.advertised_address(), route.bound_address().port());
    let listener = TcpListener::bind(advertised).await.unwrap();
    let corrupts = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&corrupts);
    let proxy = tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, port, Arc::clone(&flag)));
        }
    });
    let direct = topic.server.url();
    let url = format!("pulsar://{advertised}?{}", direct.split_once('?').unwrap().1);
    let mut source = topic.source_with(with_long_timeouts(Config::new(&url).unwrap()), 10).await;
    topic.publish(SENT..SENT + 1).await;
    until_down(&source.health()).await;
    corrupts.store(false, Ordering::SeqCst);
    assert_eq!(number(&take(&mut source, 1).await[0]), SENT);
    until_up(&source.health()).await;
    // The port must be free before the next test takes it.
    proxy.abort();
    assert!(proxy.await.unwrap_err().is_cancelled());
}
