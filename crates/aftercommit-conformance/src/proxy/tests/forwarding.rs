use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use super::*;

#[tokio::test]
async fn forwards_and_counts_bytes_in_both_directions() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    assert_round_trip(&mut client, &mut server).await;
    let counts = with_timeout(fixture.proxy.wait_until(|counts| counts.to_client == 6)).await;
    assert_eq!((counts.connections, counts.open), (1, 1));
    assert_eq!((counts.to_server, counts.swallowed, counts.cuts), (8, 0, 0));
}

#[tokio::test]
async fn forwards_more_than_the_buffers_hold() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    let sent: Vec<u8> = (0..20_000_000_u32).map(|n| (n % 251) as u8).collect();
    let (mut received, ()) = tokio::join!(read_to_close(&mut server), async {
        send(&mut client, &sent).await;
        client.shutdown().await.unwrap();
    });
    assert!(received == sent);
    received.truncate(10);
    send(&mut server, &received).await;
    assert_receives(&mut client, &received).await;
}

#[tokio::test]
async fn half_closed_connection_forwards_the_other_direction() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    client.write_all(b"all I have").await.unwrap();
    client.shutdown().await.unwrap();
    assert_eq!(read_to_close(&mut server).await, b"all I have");
    send(&mut server, b"and the answer").await;
    drop(server);
    assert_eq!(read_to_close(&mut client).await, b"and the answer");
    drop(client);
    let counts = with_timeout(fixture.proxy.wait_until(|counts| counts.open == 0)).await;
    assert_eq!(counts.cuts, 0);
}

#[tokio::test]
async fn reset_propagates_in_both_directions() {
    let fixture = Fixture::new().await;
    let (client, mut server) = fixture.pair().await;
    client.set_zero_linger().unwrap();
    drop(client);
    assert_reset(&mut server).await;

    let (mut client, server) = fixture.pair().await;
    server.set_zero_linger().unwrap();
    drop(server);
    assert_reset(&mut client).await;
}

#[tokio::test]
async fn clients_are_reset_while_the_server_is_unavailable() {
    let fixture = Fixture::new().await;
    let addr = fixture.server.local_addr().unwrap();
    drop(fixture.server);
    // The reset can come before the connection is reported.
    match TcpStream::connect(fixture.proxy.addr()).await {
        Ok(mut client) => assert_reset(&mut client).await,
        Err(e) => assert_eq!(e.kind(), ErrorKind::ConnectionReset),
    }

    let server = TcpListener::bind(addr).await.unwrap();
    let fixture = Fixture { proxy: fixture.proxy, server };
    let (mut client, mut server) = fixture.pair().await;
    assert_round_trip(&mut client, &mut server).await;
}

#[tokio::test]
async fn drop_resets_all_connections_and_frees_the_port() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    assert_round_trip(&mut client, &mut server).await;
    let addr = fixture.proxy.addr();
    drop(fixture.proxy);
    assert_reset(&mut client).await;
    assert_reset(&mut server).await;
    TcpListener::bind(addr).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn forwards_while_the_test_clock_is_paused() {
    let fixture = Fixture::new().await;
    fixture.proxy.latency(Duration::from_millis(20));
    let mut client = std::net::TcpStream::connect(fixture.proxy.addr()).unwrap();
    let (server, _) = fixture.server.accept().await.unwrap();
    let mut server = server.into_std().unwrap();
    server.set_nonblocking(false).unwrap();
    std::io::Write::write_all(&mut client, b"x").unwrap();
    std::io::Read::read_exact(&mut server, &mut [0]).unwrap();
}
