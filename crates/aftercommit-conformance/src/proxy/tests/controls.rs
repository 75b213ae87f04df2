use std::time::Instant;

use tokio::net::TcpSocket;

use super::*;

#[tokio::test]
async fn cut_resets_all_connections_and_accepts_new_ones() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    let (mut other_client, mut other_server) = fixture.pair().await;
    assert_round_trip(&mut client, &mut server).await;
    fixture.proxy.cut();
    let counts = fixture.proxy.counts();
    assert_eq!((counts.connections, counts.open, counts.cuts), (2, 0, 2));
    for stream in [&mut client, &mut server, &mut other_client, &mut other_server] {
        assert_reset(stream).await;
    }
    let (mut client, mut server) = fixture.pair().await;
    assert_round_trip(&mut client, &mut server).await;
}

#[tokio::test]
async fn cut_resets_newly_connected_clients() {
    let fixture = Fixture::new().await;
    for round in 1..=200 {
        let mut client = fixture.client().await;
        fixture.proxy.cut();
        assert_reset(&mut client).await;
        assert_eq!(fixture.proxy.counts().cuts, round);
    }
}

#[tokio::test]
async fn refuse_rejects_new_clients_and_keeps_existing_ones() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    let addr = fixture.proxy.addr();
    fixture.proxy.refuse();
    assert_refused(&fixture.proxy).await;
    assert_round_trip(&mut client, &mut server).await;

    fixture.proxy.accept().unwrap();
    fixture.proxy.accept().unwrap();
    assert_eq!(fixture.proxy.addr(), addr);
    let (mut new_client, mut new_server) = fixture.pair().await;
    assert_round_trip(&mut new_client, &mut new_server).await;
    assert_round_trip(&mut client, &mut server).await;
}

#[tokio::test]
async fn refuse_keeps_the_port_bound_without_connections() {
    let fixture = Fixture::new().await;
    fixture.proxy.refuse();
    let other_socket = TcpSocket::new_v4().unwrap();
    other_socket.bind(fixture.proxy.addr()).unwrap_err();
}

#[tokio::test]
async fn refuse_keeps_newly_connected_clients() {
    let fixture = Fixture::new().await;
    for _ in 0..100 {
        let mut client = fixture.client().await;
        fixture.proxy.refuse();
        let (mut server, _) = with_timeout(fixture.server.accept()).await.unwrap();
        assert_round_trip(&mut client, &mut server).await;
        fixture.proxy.accept().unwrap();
    }
}

#[tokio::test]
async fn blackhole_drops_all_data_and_keeps_sockets_open() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    let (mut idle_client, mut idle_server) = fixture.pair().await;
    let (closed_client, orphaned_server) = fixture.pair().await;
    fixture.proxy.blackhole();
    send(&mut client, b"12345").await;
    with_timeout(fixture.proxy.wait_until(|counts| counts.swallowed == 5)).await;
    send(&mut server, b"678").await;
    let mut late_client = fixture.client().await;
    send(&mut late_client, b"90").await;
    with_timeout(fixture.proxy.wait_until(|counts| counts.swallowed == 10)).await;
    drop(closed_client);
    for stream in [&client, &server, &late_client, &orphaned_server] {
        assert_idle(stream);
    }
    let counts = fixture.proxy.counts();
    assert_eq!((counts.to_server, counts.to_client, counts.open), (0, 0, 4));

    fixture.proxy.end_blackhole();
    assert_round_trip(&mut idle_client, &mut idle_server).await;
    let (mut new_client, mut new_server) = fixture.pair().await;
    assert_round_trip(&mut new_client, &mut new_server).await;
    send(&mut client, b"with a gap").await;
    send(&mut server, b"also").await;
    with_timeout(fixture.proxy.wait_until(|counts| counts.swallowed == 24)).await;
    assert_idle(&client);
    assert_idle(&server);

    fixture.proxy.cut();
    assert_reset(&mut client).await;
    assert_reset(&mut server).await;
    assert_reset(&mut late_client).await;
}

#[tokio::test]
async fn latency_delays_each_way_without_slowing_the_stream() {
    const EACH_WAY: Duration = Duration::from_millis(300);
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    assert_round_trip(&mut client, &mut server).await;
    fixture.proxy.latency(EACH_WAY);
    let start = Instant::now();
    assert_round_trip(&mut client, &mut server).await;
    assert!(start.elapsed() >= 2 * EACH_WAY, "{:?}", start.elapsed());

    // At least 128 chunks, each with its own delay.
    let payload = vec![7; 8 * 1024 * 1024];
    let start = Instant::now();
    tokio::join!(send(&mut client, &payload), assert_receives(&mut server, &payload));
    assert!(start.elapsed() >= EACH_WAY && start.elapsed() < 64 * EACH_WAY, "{:?}", start.elapsed());
}

#[tokio::test]
async fn bytes_stay_in_order_when_latency_ends() {
    const EACH_WAY: Duration = Duration::from_secs(2);
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    fixture.proxy.latency(EACH_WAY);
    send(&mut client, b"first ").await;
    fixture.proxy.latency(Duration::ZERO);
    send(&mut client, b"second").await;
    assert_receives(&mut server, b"first second").await;
    // With latency every round trip would be slow. Without it, a busy machine may delay some but not all.
    let is_quick = async {
        loop {
            let start = Instant::now();
            assert_round_trip(&mut client, &mut server).await;
            if start.elapsed() < EACH_WAY {
                return;
            }
        }
    };
    with_timeout(is_quick).await;
}
