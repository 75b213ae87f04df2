use aftercommit::pulsar::Config;
use aftercommit::pulsar::driver::{Rest, api_reason};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::shell_quote;
use ureq::http::Method;

use super::TIMEOUT;
use crate::error::pulsar::Error;

const MAX_VERSION_LEN: usize = 64;

/// The lab's requests to Pulsar's REST API.
pub(super) struct Server(Rest);

impl Server {
    pub(super) fn of_url(text: &str) -> Result<Self, CommandError> {
        Ok(Self(Rest::new(Config::new(text)?.with_request_timeout(TIMEOUT)?)))
    }

    /// The base URL of the REST API.
    pub(super) fn admin(&self) -> &str {
        &self.0.url
    }

    pub(super) const fn is_partitioned(&self) -> bool {
        self.0.is_partitioned
    }

    /// The extra arguments for `pulsar-admin`. The token appears only as `$TOKEN`.
    pub(super) fn cli_auth_args(&self) -> String {
        let login = if self.0.has_token {
            " --auth-plugin org.apache.pulsar.client.impl.auth.AuthenticationToken --auth-params token:$TOKEN"
        } else {
            ""
        };
        let ca_file = self
            .0
            .ca_file
            .as_deref()
            .map(|file| format!(" --tls-trust-cert-path {}", shell_quote(&file.to_string_lossy())));
        format!("{login}{}", ca_file.unwrap_or_default())
    }

    /// A topic's fully qualified name.
    pub(super) fn name(&self, topic: &str) -> String {
        format!("persistent://{}/{topic}", self.0.namespace)
    }

    /// A topic's REST path. A run's names need no escaping.
    pub(super) fn path(&self, topic: &str) -> String {
        format!("persistent/{}/{topic}", self.0.namespace)
    }

    /// Pulsar's version. Fails if the server is not Pulsar.
    pub(super) async fn version(&self) -> Result<String, Error> {
        let text = self.get("brokers/version").await?;
        let version = text.trim().trim_matches('"');
        let is_version =
            version.starts_with(|c: char| c.is_ascii_digit()) && version.len() <= MAX_VERSION_LEN;
        if is_version { Ok(version.to_owned()) } else { Err(Error::NotPulsar) }
    }

    pub(super) async fn get(&self, path: &str) -> Result<String, Error> {
        self.request(Method::GET, path.to_owned()).await
    }

    /// Deletes a topic and its subscriptions. A missing topic is not an error.
    pub(super) async fn delete(&self, topic: &str, partitioned: bool) -> Result<(), Error> {
        let suffix = if partitioned { "/partitions" } else { "" };
        match self.request(Method::DELETE, format!("{}{suffix}?force=true", self.path(topic))).await {
            Err(Error::Status { status: 404, .. }) => Ok(()),
            response => response.map(drop),
        }
    }

    async fn request(&self, method: Method, path: String) -> Result<String, Error> {
        let (status, text) = self.0.request(method, path).await?;
        if (200..300).contains(&status) {
            return Ok(text);
        }
        let reason = api_reason(&text).map(|reason| format!(": {reason}")).unwrap_or_default();
        Err(Error::Status { status, reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_url_and_namespace_are_read_from_the_url() {
        for (url, admin, path) in [
            (
                "pulsar://127.0.0.1:25494?admin=http://127.0.0.1:25495",
                "http://127.0.0.1:25495",
                "public/default",
            ),
            ("pulsar://one:1,two/shop/eu", "http://one:8080", "shop/eu"),
            ("pulsar+ssl://[::1]", "https://[::1]:8443", "public/default"),
            ("pulsar://", "http://localhost:8080", "public/default"),
        ] {
            let server = Server::of_url(url).unwrap();
            assert_eq!(server.admin(), admin, "{url}");
            assert_eq!(server.path("t"), format!("persistent/{path}/t"), "{url}");
            assert_eq!(server.name("t"), format!("persistent://{path}/t"), "{url}");
        }
    }

    #[test]
    fn token_is_omitted_from_cli_arguments() {
        let server = Server::of_url("pulsar://h?token=se%25cret&partitions=3").unwrap();
        assert!(!server.cli_auth_args().contains("cret"));
        assert!(server.is_partitioned());
        assert!(
            server.cli_auth_args().ends_with(" --auth-params token:$TOKEN"),
            "{}",
            server.cli_auth_args()
        );
    }
}
