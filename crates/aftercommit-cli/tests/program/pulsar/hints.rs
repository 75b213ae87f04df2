//! Advice for a Pulsar that is unreachable or refuses access.

use super::node;
use crate::hints::{CHECK_RUNNING, assert_broker_advice, assert_refused, mock_tcp};
use crate::run::Home;

const CHECK_BROKER: &str = "check that Pulsar is running";
const TOKEN: &str = "check the token";
const ADMIN: &str = "check the REST API's address in the URL";

#[test]
fn refused_token_is_explained_and_not_printed() {
    // An invalid token, a token without permissions, and no token.
    let unauthorized = node::with_token(&node::plain_url(), &node::token_of("stranger"));
    for url in [node::with_token(&node::plain_url(), "secret"), unauthorized.clone(), node::plain_url()] {
        assert_broker_advice(&url, &[TOKEN, "tokenfile="]);
    }
    let output = Home::new().run(&["demo", "--broker", &unauthorized]).expect(3);
    assert!(!output.all().contains(&node::token_of("stranger")), "{}", output.all());
}

#[test]
fn wrong_protocol_and_closed_ports_name_the_endpoint_to_check() {
    let (http, closing) = (mock_tcp(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n"), mock_tcp(b""));
    let page = mock_tcp(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\nConnection: close\r\n\r\n<html/>");
    let (address, admin) = (node::address(), node::admin());
    let url = |scheme: &str, address: &str, admin: &str| {
        node::with_token(&format!("{scheme}://{address}?admin={admin}"), "secret")
    };
    let with_valid_admin = |scheme: &str, address: &str| {
        node::with_token(&format!("{scheme}://{address}?admin=http://{admin}"), &node::token())
    };
    for scheme in ["pulsar", "pulsar+ssl"] {
        for other in [&http, &closing] {
            assert_broker_advice(&with_valid_admin(scheme, other), &[CHECK_BROKER, "advertisedAddress"]);
        }
    }
    for other in [&http, &closing, &page] {
        assert_broker_advice(&url("pulsar", &address, &format!("http://{other}")), &[ADMIN]);
    }
    // TLS to plain-text ports.
    assert_broker_advice(&with_valid_admin("pulsar+ssl", &address), &[CHECK_BROKER]);
    assert_broker_advice(&url("pulsar", &address, &format!("https://{admin}")), &[ADMIN]);
    // Closed ports.
    assert_broker_advice(
        &with_valid_admin("pulsar", "127.0.0.1:1,127.0.0.1:2"),
        &["127.0.0.1:1,127.0.0.1:2", CHECK_BROKER],
    );
    assert_broker_advice(
        &url("pulsar", &address, "http://127.0.0.1:1"),
        &["http://127.0.0.1:1", CHECK_RUNNING],
    );
}

#[test]
fn missing_namespace_is_named() {
    let url = format!("pulsar://{}/no/such?admin=http://{}", node::address(), node::admin());
    assert_broker_advice(&node::with_token(&url, &node::token()), &["no/such"]);
}

#[test]
fn reserved_or_invalid_url_settings_are_refused_before_the_run() {
    assert_refused(&[
        ("pulsar://one,two?subscription=secret", "each run sets subscription itself"),
        ("pulsar://one,two?partitions=3&token=secret", "each run sets partitions itself"),
        ("pulsar://one,two?visibilty=secret", "\"visibilty\""),
        ("pulsar://u:secret@one,two", "neither user nor password"),
        ("pulsar://one,two/secret", "tenant and namespace"),
    ]);
}
