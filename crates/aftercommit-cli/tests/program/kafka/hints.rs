//! Advice for a Kafka that is unreachable or refuses access.

use super::node;
use crate::hints::{CHECK_RUNNING, assert_broker_advice, assert_refused, mock_tcp};
use crate::run::Home;

const CHECK_BROKER: &str = "check that Kafka is running";

#[test]
fn refused_login_advises_on_credentials_and_sasl() {
    let wrong = node::with_login("secret");
    assert_broker_advice(&wrong, &["check the user, password", "sasl=scram-sha-512"]);
}

#[test]
fn lab_uses_the_login_throughout_and_never_prints_it() {
    let home = Home::new();
    let broker = node::with_login(node::USER.password);
    let output = home.run(&["lab", "kafka", "consumer-crash", "--broker", &broker]).expect(0);
    assert!(!output.all().contains("left behind") && !output.all().contains(":right"), "{}", output.all());
    home.assert_clean();
}

#[test]
fn wrong_protocol_is_distinguished_from_a_closed_port() {
    let http = mock_tcp(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n");
    for scheme in ["kafka", "kafkas"] {
        assert_broker_advice(
            &format!("{scheme}://u:secret@{http}?sasl=scram-sha-256"),
            &[CHECK_BROKER, "advertised.listeners"],
        );
    }
    // TLS to a plain-text port.
    let tls = node::url().replacen("kafka://", "kafkas://", 1);
    assert_broker_advice(&tls, &[CHECK_BROKER]);
    let closed = "kafka://u:secret@127.0.0.1:1,127.0.0.1:2?sasl=scram-sha-256";
    assert_broker_advice(closed, &["127.0.0.1:1,127.0.0.1:2 cannot be reached", CHECK_RUNNING]);
}

#[test]
fn reserved_or_invalid_url_settings_are_refused_before_the_run() {
    assert_refused(&[
        ("kafka://u:secret@one,two?group=secret", "each run sets group itself"),
        ("kafka://u:secret@one,two?visibilty=secret", "\"visibilty\""),
        ("kafka://u:secret@one,two/path", "path"),
        ("kafkas://u:se/cret@one,two", "%2F"),
    ]);
}
