//! TLS and certificate authentication, on a private node with its own CA.

use std::path::{Path, PathBuf};
use std::process::Command;

use aftercommit_core::{BrokerError, Destination, Message, Subscription};
use aftercommit_rabbitmq::{Config, Sasl, connect};
use test_servers::services::Certificates;
use test_servers::services::rabbitmq::{Node, NodeOptions};
use tokio::task::block_in_place;

use crate::support::{ack, send, subscription, take_one, text};

/// A folder with the files of [`Certificates`], deleted on drop.
struct CertificateDir(PathBuf);

impl CertificateDir {
    fn new() -> Self {
        let path = std::env::temp_dir().join(crate::support::unique("tls"));
        std::fs::create_dir(&path).unwrap();
        Certificates::generate(&path).unwrap();
        Self(path)
    }

    fn file(&self, name: &str) -> String {
        self.0.join(name).to_str().unwrap().to_owned()
    }

    fn openssl(&self, arguments: &str) {
        let output = Command::new("openssl")
            .args(arguments.split(' '))
            .current_dir(&self.0)
            .output()
            .expect("openssl");
        assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

impl Drop for CertificateDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn start(dir: &CertificateDir, port: u16, management: u16) -> Node {
    let [ca, certificate, key] = ["ca.pem", "server.pem", "server.key"].map(|name| dir.file(name));
    let config = format!(
        "listeners.ssl.1 = 127.0.0.1:{port}\nssl_options.cacertfile = {ca}\nssl_options.certfile = {certificate}\n\
         ssl_options.keyfile = {key}\nssl_options.verify = verify_peer\nssl_options.fail_if_no_peer_cert = false\n\
         ssl_cert_login_from = common_name\nauth_mechanisms.1 = PLAIN\nauth_mechanisms.2 = EXTERNAL\n\
         management.ssl.ip = 127.0.0.1\nmanagement.ssl.port = {management}\nmanagement.ssl.cacertfile = {ca}\n\
         management.ssl.certfile = {certificate}\nmanagement.ssl.keyfile = {key}\nmanagement.ssl.verify = verify_peer\n\
         management.ssl.fail_if_no_peer_cert = true\n"
    );
    let node = Node::start(NodeOptions { extra_config: &config }).expect("failed to start a private node");
    // The plugin for EXTERNAL is started by hand from the directory next to the broker's.
    let plugin = "code:add_patha(code:lib_dir(rabbit) ++ \"/../rabbitmq_auth_mechanism_ssl-\" ++ \
                  rabbit_misc:version() ++ \"/ebin\"), \
                  {ok, _} = application:ensure_all_started(rabbitmq_auth_mechanism_ssl), \
                  rabbit_boot_steps:run_boot_steps([rabbitmq_auth_mechanism_ssl]).";
    node.ctl(&["eval", plugin]).unwrap();
    node.ctl(&["add_user", "certified", "no-password-is-used"]).unwrap();
    node.ctl(&["clear_password", "certified"]).unwrap();
    node.ctl(&["set_permissions", "certified", ".*", ".*", ".*"]).unwrap();
    node
}

async fn round_trip(config: Config) {
    let broker = connect(crate::support::long_timeouts(config)).await.unwrap();
    let subscription = subscription("tls");
    broker.declare(&subscription).await.unwrap();
    let to = Destination::new("").with_routing_key(&subscription.source);
    // Larger than one TLS record.
    let body = "encrypted ".repeat(50_000);
    send(&*broker.publisher().await.unwrap(), to, Message::new(body.clone())).await.unwrap();
    let delivery = take_one(&mut broker.source(&subscription).await.unwrap()).await;
    assert_eq!(text(&delivery), body);
    drop(ack(delivery).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_and_client_certificates_are_verified() {
    let dir = block_in_place(CertificateDir::new);
    let [port, management] = [(); 2].map(|()| test_servers::ports::reserve().unwrap());
    let node = block_in_place(|| start(&dir, port.get(), management.get()));
    let url = format!("amqps://localhost:{}", port.get());
    let file = |name: &str| Path::new(&dir.file(name)).to_owned();
    let trusting = || Config::new(&url).unwrap().with_authority(file("ca.pem"));

    round_trip(trusting()).await;
    round_trip(Config::new(&format!("{url}?cacertfile={}", dir.file("ca.pem"))).unwrap()).await;

    let error = connect(Config::new(&url).unwrap()).await.err().expect("an untrusted CA should be rejected");
    assert!(matches!(error, BrokerError::Unreachable { .. }), "{error:?}");
    let other_name = format!("amqps://127.0.0.1:{}", port.get());
    let error = connect(Config::new(&other_name).unwrap().with_authority(file("ca.pem"))).await;
    let error = error.err().expect("a hostname mismatch should be rejected");
    assert!(matches!(error, BrokerError::Unreachable { .. }), "{error:?}");

    let certified =
        trusting().with_sasl(Sasl::External).with_client_certificate(file("client.pem"), file("client.key"));
    round_trip(certified).await;
    let error =
        connect(trusting().with_sasl(Sasl::External)).await.err().expect("login should need a certificate");
    assert!(matches!(error, BrokerError::Denied { .. }), "{error:?}");

    let managed = trusting().with_management(&format!("https://localhost:{}", management.get())).unwrap();
    let with_key = |key| managed.clone().with_client_certificate(file("client.pem"), file(key));
    for (config, is_refused) in [(with_key("client.key"), false), (managed.clone(), true)] {
        let subscription = Subscription::new("tester", "missing").unwrap().failures_at_broker();
        let findings = connect(config).await.unwrap().check(&subscription).await.unwrap();
        assert_eq!(
            findings.iter().any(|found| found.what.contains("failed to fetch")),
            is_refused,
            "{findings:?}"
        );
    }

    dir.openssl("pkey -in client.key -aes128 -passout pass:secret -out pkcs8.key");
    dir.openssl("pkey -in client.key -aes128 -passout pass:secret -traditional -out pkcs1.key");
    for (key, fix) in
        [("pkcs8.key", "decrypt"), ("pkcs1.key", "decrypt"), ("server.key", "certificate's key")]
    {
        let Some(BrokerError::Config(error)) = connect(with_key(key)).await.err() else { panic!("{key}") };
        assert!(["keyfile", key, fix].iter().all(|part| error.to_string().contains(part)), "{error}");
    }

    let unreadable = connect(Config::new(&url).unwrap().with_authority(file("missing.pem"))).await;
    let error = unreadable.err().expect("a missing CA file should be an error");
    assert!(
        matches!(error, BrokerError::Config(_)) && error.to_string().contains("missing.pem"),
        "{error:?}"
    );
    block_in_place(|| drop(node));
}
