use crate::proxy::{Direction, Pattern};

use super::*;

const COMMIT: &[u8] = b"Q\0\0\0\x0bCOMMIT\0";

#[tokio::test]
async fn cut_before_withholds_the_match_from_the_server() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    let trigger = fixture.proxy.cut_before(Direction::ToServer, Pattern::bytes(COMMIT));
    send(&mut client, b"INSERT ").await;
    assert_receives(&mut server, b"INSERT ").await;
    send(&mut client, &[b"more ", COMMIT, b"after"].concat()).await;
    with_timeout(trigger.fired()).await;
    assert_reset(&mut client).await;
    assert_eq!(read_to_close(&mut server).await, b"more ");
}

#[tokio::test]
async fn cut_after_forwards_the_match_but_no_response() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    let trigger = fixture.proxy.cut_after(Direction::ToServer, Pattern::bytes(COMMIT));
    send(&mut client, &[b"INSERT ", COMMIT, b"after"].concat()).await;
    with_timeout(trigger.fired()).await;
    assert_reset(&mut client).await;
    // Unread while the server still writes: an early reset would lose it.
    send(&mut server, b"done").await;
    assert_eq!(read_to_close(&mut server).await, [b"INSERT ", COMMIT].concat());
}

#[tokio::test]
async fn cut_before_withholds_the_response_from_the_client() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    let trigger = fixture.proxy.cut_before(Direction::ToClient, Pattern::bytes(*b"COMMIT\0"));
    send(&mut client, COMMIT).await;
    assert_receives(&mut server, COMMIT).await;
    send(&mut server, b"C\0\0\0\x0bCOMMIT\0Z").await;
    with_timeout(trigger.fired()).await;
    assert_reset(&mut server).await;
    assert_eq!(read_to_close(&mut client).await, b"C\0\0\0\x0b");
}

#[tokio::test]
async fn swallow_answers_drops_responses_and_forwards_requests() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    assert_round_trip(&mut client, &mut server).await;
    let trigger = fixture.proxy.swallow_answers_after(Pattern::bytes(COMMIT));
    send(&mut client, COMMIT).await;
    with_timeout(trigger.fired()).await;
    assert_receives(&mut server, COMMIT).await;
    send(&mut server, b"committed").await;
    with_timeout(fixture.proxy.wait_until(|counts| counts.swallowed == 9)).await;
    send(&mut client, b"hello?").await;
    assert_receives(&mut server, b"hello?").await;
    assert_idle(&client);
    let (mut other_client, mut other_server) = fixture.pair().await;
    assert_round_trip(&mut other_client, &mut other_server).await;
    fixture.proxy.cut();
    assert_reset(&mut client).await;
    assert_reset(&mut server).await;
}

#[tokio::test]
async fn swallowed_response_can_trigger_a_cut() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    let swallow = fixture.proxy.swallow_answers_after(Pattern::bytes(COMMIT));
    let cut = fixture.proxy.cut_after(Direction::ToClient, Pattern::bytes(*b"committed"));
    send(&mut client, COMMIT).await;
    assert_receives(&mut server, COMMIT).await;
    send(&mut server, b"committed").await;
    with_timeout(cut.fired()).await;
    assert!(swallow.has_fired());
    assert_reset(&mut server).await;
    assert_eq!(read_to_close(&mut client).await, b"");
}

#[tokio::test]
async fn pattern_matches_across_chunks() {
    let fixture = Fixture::new().await;
    for split in 1..COMMIT.len() {
        let trigger = fixture.proxy.cut_after(Direction::ToServer, Pattern::bytes(COMMIT));
        let (mut client, mut server) = fixture.pair().await;
        send(&mut client, &COMMIT[..split]).await;
        assert_receives(&mut server, &COMMIT[..split]).await;
        assert!(!trigger.has_fired());
        send(&mut client, &[&COMMIT[split..], b"after"].concat()).await;
        assert_eq!(read_to_close(&mut server).await, &COMMIT[split..]);
        with_timeout(trigger.fired()).await;
    }
}

#[tokio::test]
async fn pattern_does_not_match_across_connections() {
    let fixture = Fixture::new().await;
    let trigger = fixture.proxy.cut_after(Direction::ToServer, Pattern::bytes(*b"ab"));
    let (mut one, mut one_server) = fixture.pair().await;
    let (mut other, mut other_server) = fixture.pair().await;
    send(&mut one, b"a").await;
    assert_receives(&mut one_server, b"a").await;
    send(&mut other, b"b").await;
    assert_receives(&mut other_server, b"b").await;
    assert!(!trigger.has_fired());
    assert_round_trip(&mut one, &mut one_server).await;
    assert_round_trip(&mut other, &mut other_server).await;
}

#[tokio::test]
async fn predicate_matches_a_protocol_frame() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    // An AMQP 0-9-1 method frame of class 60, method 40 (basic.publish), on whatever channel.
    let publish = Pattern::predicate(10, |seen| {
        let is_publish = |frame: &[u8]| frame[0] == 1 && frame[7..11] == [0, 60, 0, 40];
        seen.windows(11).position(is_publish).map(|start| start..start + 11)
    });
    let trigger = fixture.proxy.cut_before(Direction::ToServer, publish);
    send(&mut client, b"\x01\0\x05\0\0\0\x09\0\x3c\0\x50........\xce").await;
    assert_receives(&mut server, b"\x01\0\x05\0\0\0\x09\0\x3c\0\x50........\xce").await;
    send(&mut client, b"\x01\0\x05\0\0\0\x09\0\x3c\0\x28........\xce").await;
    with_timeout(trigger.fired()).await;
    assert_eq!(read_to_close(&mut server).await, b"");
}

#[tokio::test]
async fn earliest_cut_fires_and_the_other_stays_armed() {
    let fixture = Fixture::new().await;
    let late = fixture.proxy.cut_after(Direction::ToServer, Pattern::bytes(*b"two"));
    let early = fixture.proxy.cut_after(Direction::ToServer, Pattern::bytes(*b"one"));
    let (mut client, mut server) = fixture.pair().await;
    send(&mut client, b"one two three").await;
    with_timeout(early.fired()).await;
    assert_eq!(read_to_close(&mut server).await, b"one");
    assert!(!late.has_fired());
    let (mut client, mut server) = fixture.pair().await;
    send(&mut client, b"one two three").await;
    with_timeout(late.fired()).await;
    assert_eq!(read_to_close(&mut server).await, b"one two");
}

#[tokio::test]
async fn disarmed_trigger_does_not_fire() {
    let fixture = Fixture::new().await;
    let (mut client, mut server) = fixture.pair().await;
    let trigger = fixture.proxy.cut_before(Direction::ToServer, Pattern::bytes(*b"question"));
    trigger.disarm();
    assert_round_trip(&mut client, &mut server).await;
    assert!(!trigger.has_fired());
}
