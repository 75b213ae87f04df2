use std::io;
use std::time::Duration;

use aftercommit::kafka::Config;
use aftercommit::kafka::driver::{check_config, client_config};
use aftercommit_diagnostics::Advice;
use aftercommit_diagnostics::command::CommandError;
use futures_util::future::select_ok;
use rdkafka::config::ClientConfig;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Kafka's address and credentials, as the run's consumers and publishers use them.
pub(super) struct Server {
    /// Never empty.
    hosts: Vec<(String, u16)>,
    /// `security.protocol`, in lower case.
    protocol: String,
    config: ClientConfig,
}

impl Server {
    pub(super) fn of_url(text: &str) -> Result<Self, CommandError> {
        let config = Config::new(text)?.with_client_id("aftercommit-lab");
        check_config(&config)?;
        let config = client_config(&config);
        let hosts = config.get("bootstrap.servers").unwrap_or_default().split([',', ' ']);
        let hosts: Vec<_> = hosts.filter(|text| !text.is_empty()).map(host).collect();
        if hosts.is_empty() {
            return Err(CommandError::Usage(
                "bootstrap.servers names no host; add one, or remove it from the URL".to_owned(),
            ));
        }
        let protocol = config.get("security.protocol").unwrap_or_default().to_ascii_lowercase();
        Ok(Self { hosts, protocol, config })
    }

    /// The settings that all clients share.
    pub(super) fn config(&self) -> ClientConfig {
        self.config.clone()
    }

    /// Checks that some host accepts a TCP connection. librdkafka reports all connection problems as one generic
    /// failure.
    pub(super) async fn check_reachable(&self, limit: Duration) -> Result<(), CommandError> {
        let tries = self.hosts.iter().map(|address| Box::pin(TcpStream::connect(without_brackets(address))));
        let tried = timeout(limit, select_ok(tries)).await;
        let tried = tried.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let what = format!("Kafka at {} cannot be reached", self.address());
        tried.map(drop).map_err(CommandError::context_or(what, Advice::UNKNOWN_HOST.text))
    }

    /// The first host and port, unless TLS is in use.
    pub(super) fn plaintext_address(&self) -> Option<(&str, u16)> {
        self.hosts.first().filter(|_| !self.protocol.ends_with("ssl")).map(without_brackets)
    }

    /// The hosts in the format of `--bootstrap-server`.
    pub(super) fn address(&self) -> String {
        let hosts: Vec<_> = self.hosts.iter().map(|(host, port)| format!("{host}:{port}")).collect();
        hosts.join(",")
    }

    /// The extra arguments that Kafka's command-line tools need for TLS or SASL.
    pub(super) fn cli_auth_args(&self) -> &'static str {
        if self.protocol == "plaintext" { "" } else { " --command-config client.properties" }
    }
}

/// Parses librdkafka's `[protocol://]host[:port]`.
fn host(text: &str) -> (String, u16) {
    let text = text.split_once("://").map_or(text, |(_, address)| address);
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().unwrap_or(PORT)),
        _ => (text, PORT),
    };
    (if host.is_empty() { "localhost" } else { host }.to_owned(), port)
}

const PORT: u16 = 9092;

/// Strips the brackets of an IPv6 address.
fn without_brackets((host, port): &(String, u16)) -> (&str, u16) {
    (host.trim_start_matches('[').trim_end_matches(']'), *port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_read_from_the_url() {
        for (url, address) in [
            ("kafka://127.0.0.1:25492", "127.0.0.1:25492"),
            ("kafka://u:secret@one,two:9093/?sasl=scram-sha-256", "one:9092,two:9093"),
            ("kafkas://[::1]", "[::1]:9092"),
            ("kafka://", "localhost:9092"),
        ] {
            let server = Server::of_url(url).unwrap();
            assert_eq!(server.address(), address, "{url}");
            assert_eq!(server.plaintext_address().is_some(), url.starts_with("kafka:"), "{url}");
        }
        assert_eq!(Server::of_url("kafka://[::1]:1").unwrap().plaintext_address(), Some(("::1", 1)));
    }

    #[test]
    fn bootstrap_servers_property_replaces_the_hosts() {
        let server = Server::of_url("kafka://?bootstrap.servers=PLAINTEXT://one:1,%20two,").unwrap();
        assert_eq!(server.address(), "one:1,two:9092");
        assert!(matches!(Server::of_url("kafka://?bootstrap.servers=,"), Err(CommandError::Usage(_))));
    }

    #[test]
    fn security_protocol_property_enables_tls() {
        let server = Server::of_url("kafka://one?security.protocol=SSL").unwrap();
        assert_eq!(server.plaintext_address(), None);
        assert_eq!(server.cli_auth_args(), " --command-config client.properties");
    }

    #[test]
    fn credentials_and_certificates_are_read_from_the_url() {
        let url = "kafkas://u%2Fv:a%40b@one?sasl=scram-sha-512&cacertfile=/a%20b.pem&sasl=scram-sha-256";
        let server = Server::of_url(url).unwrap();
        let config = server.config();
        for (key, value) in [
            ("security.protocol", "sasl_ssl"),
            ("sasl.mechanism", "SCRAM-SHA-256"),
            ("sasl.username", "u/v"),
            ("sasl.password", "a@b"),
            ("ssl.ca.location", "/a b.pem"),
        ] {
            assert_eq!(config.get(key), Some(value), "{key}");
        }
        assert_eq!(server.cli_auth_args(), " --command-config client.properties");
    }
}
