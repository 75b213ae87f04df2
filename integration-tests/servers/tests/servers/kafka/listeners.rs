use std::net::TcpListener;

use test_servers::services::kafka::{Node, NodeOptions, Security, User};

use super::client::python;

/// The broker's advertised address. The first handshake of a new JVM may be slow.
#[track_caller]
fn advertised_address(settings: &str) -> String {
    fetch_brokers(settings, 60).unwrap()
}

/// Always takes its full timeout, because the client keeps retrying.
#[track_caller]
fn assert_rejected(settings: &str, reason: &str) {
    fetch_brokers(settings, 5).expect_err(reason);
}

fn fetch_brokers(settings: &str, seconds: u8) -> Result<String, String> {
    let program = format!(
        "
brokers = Producer(settings).list_topics(timeout={seconds}).brokers.values()
print(*(f'{{broker.host}}:{{broker.port}}' for broker in brokers))
"
    );
    python(settings, &program)
}

#[test]
fn proxied_listener_advertises_the_proxy_port() {
    let node = Node::start(NodeOptions { proxied: 3, ..NodeOptions::default() }).unwrap();
    let other = Node::start(NodeOptions::default()).unwrap();
    assert_eq!(node.proxied().len(), 3);
    for proxied in node.proxied() {
        let address = advertised_address(&format!("bootstrap.servers=127.0.0.1:{}", proxied.port));
        assert_eq!(address, format!("127.0.0.1:{}", proxied.advertised));
        TcpListener::bind(("127.0.0.1", proxied.advertised)).expect("the advertised port should be free");
    }
    for node in [&node, &other] {
        let address = advertised_address(&format!("bootstrap.servers={}", node.bootstrap()));
        assert_eq!(address, node.bootstrap());
    }
}

#[test]
fn credentials_and_certificates_are_verified() {
    let all = [Security::Tls, Security::Sasl, Security::SaslTls];
    let users = [User { name: "alice", password: "wonderland" }, User { name: "bob", password: "builder" }];
    let node = Node::start(NodeOptions { secured: &all, users: &users, ..NodeOptions::default() }).unwrap();
    let authority = node.certificates().unwrap().authority();
    let ca = format!("ssl.ca.location={}", authority.display());
    let address = |security| node.secured(security).unwrap();

    let tls = format!("bootstrap.servers={} security.protocol=ssl", address(Security::Tls));
    assert_eq!(advertised_address(&format!("{tls} {ca}")), address(Security::Tls));
    let certificates = node.certificates().unwrap();
    let (certificate, key) = (certificates.client_certificate(), certificates.client_key());
    let mutual = format!(
        "{tls} {ca} ssl.certificate.location={} ssl.key.location={}",
        certificate.display(),
        key.display()
    );
    advertised_address(&mutual);
    assert_rejected(&tls, "an untrusted CA should be rejected");
    let other_name = tls.replace("localhost", "127.0.0.1");
    let strict = "ssl.endpoint.identification.algorithm=https";
    advertised_address(&format!("{tls} {ca} {strict}"));
    assert_rejected(&format!("{other_name} {ca} {strict}"), "a hostname mismatch should be rejected");

    for (security, protocol) in [(Security::Sasl, "sasl_plaintext"), (Security::SaslTls, "sasl_ssl")] {
        let login = |name: &str, password: &str| {
            let mechanism = format!("security.protocol={protocol} sasl.mechanisms=PLAIN {ca}");
            let credentials = format!("sasl.username={name} sasl.password={password}");
            format!("bootstrap.servers={} {mechanism} {credentials}", address(security))
        };
        assert_eq!(advertised_address(&login("alice", "wonderland")), address(security));
        assert_eq!(advertised_address(&login("bob", "builder")), address(security));
        assert_rejected(&login("alice", "builder"), "a wrong password should be rejected");
    }
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        scram(&node, mechanism, "wonderland").unwrap();
        let text = scram(&node, mechanism, "builder").unwrap_err().to_string();
        assert!(text.contains("invalid credentials"), "{text}");
    }
}

/// Logs in with Kafka's own client.
fn scram(node: &Node, mechanism: &str, password: &str) -> test_servers::Result<String> {
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
    let settings = format!(
        "security.protocol=SASL_SSL\nsasl.mechanism={mechanism}\n\
         sasl.jaas.config={module} required username=\"alice\" password=\"{password}\";\n\
         ssl.truststore.type=PEM\nssl.truststore.location={}\n",
        node.certificates().unwrap().authority().display()
    );
    let file = node.certificates().unwrap().authority().with_file_name("login.properties");
    std::fs::write(&file, settings).unwrap();
    let server = node.secured(Security::SaslTls).unwrap();
    let list = ["--bootstrap-server", &server, "--command-config", file.to_str().unwrap(), "--list"];
    node.tool("org.apache.kafka.tools.TopicCommand", &list)
}
