//! Advice for a Pulsar that is unreachable or refuses access.

use super::node;
use crate::hints::{START, hints, mock_tcp};
use crate::run::Home;

const CHECK_BROKER: &str = "check that Pulsar is running";
const TOKEN: &str = "check the token";
const ADMIN: &str = "check the REST API's address in the URL";

#[test]
fn a_pulsar_that_says_no() {
    // An invalid token, a token without permissions, and no token.
    let stranger = node::with_token(&node::plain_url(), &node::token_of("stranger"));
    for url in [node::with_token(&node::plain_url(), "secret"), stranger.clone(), node::plain_url()] {
        hints(&["demo", "--broker", &url], &[TOKEN, "tokenfile="]);
    }
    let ended = Home::new().run(&["demo", "--broker", &stranger]).expect(3);
    assert!(!ended.all().contains(&node::token_of("stranger")), "{}", ended.all());
}

#[test]
fn something_else_in_pulsars_place() {
    let (http, closing) = (mock_tcp(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n"), mock_tcp(b""));
    let page = mock_tcp(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\nConnection: close\r\n\r\n<html/>");
    let (place, admin) = (node::place(), node::admin());
    let url = |scheme: &str, place: &str, admin: &str| {
        node::with_token(&format!("{scheme}://{place}?admin={admin}"), "secret")
    };
    let right = |scheme: &str, place: &str| {
        node::with_token(&format!("{scheme}://{place}?admin=http://{admin}"), &node::token())
    };
    for scheme in ["pulsar", "pulsar+ssl"] {
        for other in [&http, &closing] {
            hints(&["demo", "--broker", &right(scheme, other)], &[CHECK_BROKER, "advertisedAddress"]);
        }
    }
    for other in [&http, &closing, &page] {
        hints(&["demo", "--broker", &url("pulsar", &place, &format!("http://{other}"))], &[ADMIN]);
    }
    // TLS to plain-text ports.
    hints(&["demo", "--broker", &right("pulsar+ssl", &place)], &[CHECK_BROKER]);
    hints(&["demo", "--broker", &url("pulsar", &place, &format!("https://{admin}"))], &[ADMIN]);
    // Closed ports.
    hints(
        &["demo", "--broker", &right("pulsar", "127.0.0.1:1,127.0.0.1:2")],
        &["127.0.0.1:1,127.0.0.1:2", CHECK_BROKER],
    );
    hints(
        &["demo", "--broker", &url("pulsar", &place, "http://127.0.0.1:1")],
        &["http://127.0.0.1:1", START],
    );
}

#[test]
fn a_namespace_that_is_missing_is_named() {
    let url = format!("pulsar://{}/no/such?admin=http://{}", node::place(), node::admin());
    hints(&["demo", "--broker", &node::with_token(&url, &node::token())], &["no/such"]);
}

#[test]
fn what_a_run_decides_is_refused_before_it() {
    let home = Home::new();
    for (url, expected) in [
        ("pulsar://one,two?subscription=secret", "each run sets subscription itself"),
        ("pulsar://one,two?partitions=3&token=secret", "each run sets partitions itself"),
        ("pulsar://one,two?visibilty=secret", "\"visibilty\""),
        ("pulsar://u:secret@one,two", "neither user nor password"),
        ("pulsar://one,two/secret", "tenant and namespace"),
    ] {
        let ended = home.run(&["demo", "--broker", url]).expect(2);
        assert!(ended.err.contains("--broker: ") && ended.err.contains(expected), "{}", ended.all());
        assert!(!ended.all().contains("secret"), "{}", ended.all());
    }
}
