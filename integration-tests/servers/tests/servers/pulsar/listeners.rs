use std::net::TcpListener;

use test_servers::services::pulsar::{Node, NodeOptions};

use super::client::Client;

#[test]
fn proxied_listener_advertises_the_proxy_port() {
    let node = Node::start(NodeOptions { proxied: 3, ..NodeOptions::default() }).unwrap();
    node.operator().create_topic("topic", None).unwrap();
    assert_eq!(node.proxied().len(), 3);
    for proxied in node.proxied() {
        let (address, _) = Client::connect(proxied.port).lookup("topic");
        assert_eq!(address, format!("pulsar://127.0.0.1:{}", proxied.advertised));
        TcpListener::bind(("127.0.0.1", proxied.advertised)).expect("the advertised port should be free");
    }
    let (address, tls) = Client::connect(node.port()).lookup("topic");
    assert_eq!((address, tls), (format!("pulsar://127.0.0.1:{}", node.port()), String::new()));
}
