//! Advice for a Kafka that is unreachable or refuses access.

use super::node;
use crate::hints::{START, hints, mock_tcp};
use crate::run::Home;

const CHECK_BROKER: &str = "check that Kafka is running";

#[test]
fn a_kafka_that_says_no() {
    let wrong = node::with_login("secret");
    hints(&["demo", "--broker", &wrong], &["check the user, password", "sasl=scram-sha-512"]);
}

#[test]
fn a_login_is_used_by_all_that_a_run_does() {
    let home = Home::new();
    let broker = node::with_login(node::USER.password);
    let ended = home.run(&["lab", "kafka", "consumer-crash", "--broker", &broker]).expect(0);
    assert!(!ended.all().contains("left behind") && !ended.all().contains(":right"), "{}", ended.all());
    home.assert_clean();
}

#[test]
fn something_else_in_kafkas_place() {
    let http = mock_tcp(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n");
    for scheme in ["kafka", "kafkas"] {
        hints(
            &["demo", "--broker", &format!("{scheme}://u:secret@{http}")],
            &[CHECK_BROKER, "advertised.listeners"],
        );
    }
    // TLS to a plain-text port.
    let place = node::url().replacen("kafka://", "kafkas://", 1);
    hints(&["demo", "--broker", &place], &[CHECK_BROKER]);
    let nobody = "kafka://u:secret@127.0.0.1:1,127.0.0.1:2";
    hints(&["demo", "--broker", nobody], &["127.0.0.1:1,127.0.0.1:2 cannot be reached", START]);
}

#[test]
fn what_a_run_decides_is_refused_before_it() {
    let home = Home::new();
    for (url, expected) in [
        ("kafka://u:secret@one,two?group=secret", "each run sets group itself"),
        ("kafka://u:secret@one,two?visibilty=secret", "\"visibilty\""),
        ("kafka://u:secret@one,two/path", "path"),
        ("kafkas://u:se/cret@one,two", "%2F"),
    ] {
        let ended = home.run(&["demo", "--broker", url]).expect(2);
        assert!(ended.err.contains("--broker: ") && ended.err.contains(expected), "{}", ended.all());
        assert!(!ended.all().contains("cret"), "{}", ended.all());
    }
}
