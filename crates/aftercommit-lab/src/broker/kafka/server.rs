use std::io;
use std::time::Duration;

use aftercommit_diagnostics::Advice;
use futures_util::future::select_ok;
use percent_encoding::percent_decode_str;
use rdkafka::config::ClientConfig;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::LabError;

/// Kafka's address and credentials, from a URL that the facade has already validated.
pub(super) struct Server {
    /// Never empty.
    hosts: Vec<(String, u16)>,
    tls: bool,
    login: Option<(String, String)>,
    query: Vec<(String, String)>,
}

impl Server {
    pub(super) fn of_url(text: &str) -> Result<Self, LabError> {
        let (scheme, rest) =
            text.split_once("://").ok_or_else(|| LabError::Usage("the Kafka URL is not valid".to_owned()))?;
        let (authority, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (login, hosts) = match authority.rsplit_once('@') {
            Some((login, hosts)) => (login.split_once(':'), hosts),
            None => (None, authority),
        };
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        Ok(Self {
            hosts: hosts.trim_end_matches('/').split(',').map(host).collect(),
            tls: scheme == "kafkas",
            login: login.map(|(user, password)| (decoded(user), decoded(password))),
            query: pairs.map(|(name, value)| (name.to_owned(), decoded(value))).collect(),
        })
    }

    /// The last value of a query key.
    fn value(&self, name: &str) -> Option<&str> {
        let mut pairs = self.query.iter().rev();
        pairs.find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// The settings that all clients share.
    pub(super) fn config(&self) -> ClientConfig {
        // As in aftercommit-kafka: the first initialisation of OpenSSL applies to the whole process.
        openssl_sys::init();
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", self.address())
            .set("client.id", "aftercommit-lab")
            .set("allow.auto.create.topics", "false")
            .set("reconnect.backoff.max.ms", "1000");
        config.set(
            "security.protocol",
            match (self.tls, self.login.is_some()) {
                (false, false) => "plaintext",
                (false, true) => "sasl_plaintext",
                (true, false) => "ssl",
                (true, true) => "sasl_ssl",
            },
        );
        if let Some((user, password)) = &self.login {
            let mechanism = self.value("sasl").unwrap_or("plain").to_ascii_uppercase();
            config.set("sasl.mechanism", mechanism).set("sasl.username", user).set("sasl.password", password);
        }
        if self.tls {
            config.set("ssl.endpoint.identification.algorithm", "https");
        }
        for (name, key) in [
            ("cacertfile", "ssl.ca.location"),
            ("certfile", "ssl.certificate.location"),
            ("keyfile", "ssl.key.location"),
            ("keypassword", "ssl.key.password"),
        ] {
            if let Some(path) = self.value(name) {
                config.set(key, path);
            }
        }
        let is_access =
            |name: &str| ["security.", "sasl.", "ssl."].iter().any(|prefix| name.starts_with(prefix));
        config.extend(self.query.iter().filter(|(name, _)| is_access(name)).cloned());
        config
    }

    /// Checks that some host accepts a TCP connection. librdkafka reports all connection problems as one generic
    /// failure.
    pub(super) async fn check_reachable(&self, limit: Duration) -> Result<(), LabError> {
        let tries = self.hosts.iter().map(|address| Box::pin(TcpStream::connect(without_brackets(address))));
        let tried = timeout(limit, select_ok(tries)).await;
        let tried = tried.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let what = format!("Kafka at {} cannot be reached", self.address());
        tried.map(drop).map_err(LabError::advised(what, Advice::UNKNOWN_HOST.text))
    }

    /// The first host and port, unless TLS is in use.
    pub(super) fn plaintext_address(&self) -> Option<(&str, u16)> {
        self.hosts.first().filter(|_| !self.tls).map(without_brackets)
    }

    /// The hosts in the format of `--bootstrap-server`.
    pub(super) fn address(&self) -> String {
        let hosts: Vec<_> = self.hosts.iter().map(|(host, port)| format!("{host}:{port}")).collect();
        hosts.join(",")
    }

    /// The extra arguments that Kafka's command-line tools need for TLS or SASL.
    pub(super) const fn cli_auth_args(&self) -> &'static str {
        if self.tls || self.login.is_some() { " --command-config client.properties" } else { "" }
    }
}

fn host(text: &str) -> (String, u16) {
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
            ("kafka://u:secret@one,two:9093/?sasl=plain", "one:9092,two:9093"),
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
