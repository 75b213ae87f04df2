use std::process::{Command, Stdio};

use test_servers::services::pulsar::{Node, NodeOptions, Operator, Start};

use super::client::{CONNECTED, Client, ERROR};

#[test]
fn tokens_and_certificates_are_verified() {
    let node = Node::start(NodeOptions { tls: true, tokens: true, ..NodeOptions::default() }).unwrap();
    let operator = node.operator();
    operator.create_topic("topic", None).unwrap();
    operator.create_subscription("topic", "s", Start::Earliest).unwrap();
    operator.publish("topic", &["m"]).unwrap();
    tokens(&node);
    permissions(&node, &operator);
    tls(&node);
    node.stop().unwrap();
    node.start_again().unwrap();
    assert_eq!(operator.backlog("topic", "s").unwrap().entries, 0, "the guest should have acknowledged it");
}

fn tokens(node: &Node) {
    let response = |token: Option<&str>| Client::try_connect(node.port(), token).1;
    let valid = node.token("operator").unwrap();
    let forged = format!("{}A", node.token("another").unwrap());
    assert_eq!(response(Some(&valid)), CONNECTED);
    assert_eq!([response(None), response(Some("none")), response(Some(&forged))], [ERROR; 3]);
    for token in [None, Some(forged.as_str())] {
        let text = Operator::at(&node.admin_url(), token).topics("public/default").unwrap_err().to_string();
        assert!(text.contains("401"), "{text}");
    }
}

fn permissions(node: &Node, operator: &Operator) {
    let token = node.token("guest").unwrap();
    let guest = || Client::try_connect(node.port(), Some(&token)).0;
    let refused = guest().try_lookup("topic").expect_err("the guest has no permission yet");
    assert!(refused.contains("uthorized") || refused.contains("permission"), "{refused}");
    let guest_operator = Operator::at(&node.admin_url(), Some(&token));
    let text = guest_operator.backlog("topic", "s").unwrap_err().to_string();
    assert!(text.contains("403") || text.contains("401"), "{text}");
    operator.grant("public/default", "guest", &["consume"]).unwrap();
    let mut guest = guest();
    let (plain, tls) = guest.try_lookup("topic").unwrap();
    assert_eq!(plain, format!("pulsar://127.0.0.1:{}", node.port()));
    assert!(node.tls_url().unwrap().starts_with(&format!("{tls}?")), "{tls}");
    guest.subscribe("topic", "s", "guest", 1);
    let id = guest.message();
    guest.ack("topic", &id);
    guest_operator.create_topic("another", None).unwrap_err();
}

/// Both listeners present a certificate for `localhost`, signed by the CA.
fn tls(node: &Node) {
    let authority = node.certificates().unwrap().authority();
    let url = node.tls_url().unwrap();
    let (pulsar, admin) = url.split_once("?admin=").unwrap();
    let hosts = [pulsar.trim_start_matches("pulsar+ssl://"), admin.trim_start_matches("https://")];
    for host in hosts {
        let handshake = |options: &[&str]| {
            let mut openssl = Command::new("openssl");
            openssl.args(["s_client", "-connect", host, "-verify_return_error"]).args(options);
            openssl.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            openssl.status().unwrap().success()
        };
        let trusted = ["-CAfile", authority.to_str().unwrap()];
        assert!(handshake(&[&trusted[..], &["-verify_hostname", "localhost"]].concat()), "{host}");
        assert!(!handshake(&[&trusted[..], &["-verify_hostname", "elsewhere"]].concat()), "{host}");
        assert!(!handshake(&[]), "{host}: an untrusted CA was accepted");
    }
}
