use crate::proxy::Direction;

use super::*;

#[tokio::test]
async fn cuts_after_exactly_n_bytes_to_the_server() {
    let fixture = Fixture::new().await;
    for n in 0..=8 {
        let trigger = fixture.proxy.cut_after_bytes(Direction::ToServer, n);
        let (mut client, mut server) = fixture.pair().await;
        send(&mut client, b"01234567").await;
        with_timeout(trigger.fired()).await;
        assert_reset(&mut client).await;
        assert_eq!(read_to_close(&mut server).await, &b"01234567"[..usize::try_from(n).unwrap()]);
        assert_eq!(fixture.proxy.counts().cuts, n + 1);
    }
}

#[tokio::test]
async fn cuts_after_exactly_n_bytes_to_the_client() {
    let fixture = Fixture::new().await;
    for n in 0..=8 {
        let trigger = fixture.proxy.cut_after_bytes(Direction::ToClient, n);
        let (mut client, mut server) = fixture.pair().await;
        send(&mut client, b"any number of bytes the other way").await;
        send(&mut server, b"01234567").await;
        with_timeout(trigger.fired()).await;
        assert_reset(&mut server).await;
        assert_eq!(read_to_close(&mut client).await, &b"01234567"[..usize::try_from(n).unwrap()]);
    }
}

#[tokio::test]
async fn byte_count_starts_when_armed_and_spans_chunks() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    assert_round_trip(&mut client, &mut server).await;
    let trigger = fixture.proxy.cut_after_bytes(Direction::ToServer, 5);
    send(&mut client, b"012").await;
    assert_receives(&mut server, b"012").await;
    assert!(!trigger.has_fired());
    send(&mut client, b"345").await;
    assert_eq!(read_to_close(&mut server).await, b"34");
    with_timeout(trigger.fired()).await;
    assert_reset(&mut client).await;
}

#[tokio::test]
async fn each_connection_has_its_own_count_and_only_one_is_cut() {
    let fixture = Fixture::new().await;
    let trigger = fixture.proxy.cut_after_bytes(Direction::ToServer, 4);
    let (mut one, mut one_server) = fixture.pair().await;
    let (mut other, mut other_server) = fixture.pair().await;
    send(&mut one, b"012").await;
    assert_receives(&mut one_server, b"012").await;
    send(&mut other, b"012").await;
    assert_receives(&mut other_server, b"012").await;
    send(&mut one, b"3").await;
    with_timeout(trigger.fired()).await;
    assert_reset(&mut one).await;
    send(&mut other, b"3456").await;
    assert_receives(&mut other_server, b"3456").await;
    assert_round_trip(&mut other, &mut other_server).await;
}
