use std::path::Path;

use percent_encoding::percent_decode_str;
use serde_json::Value;
use ureq::http::{Method, Request, Response, header};
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};
use ureq::{Agent, Body};

use super::TIMEOUT;
use crate::LabError;
use crate::error::pulsar::Error;
use crate::resource::word;

const MAX_REDIRECTS: usize = 5;
const MAX_VERSION_LEN: usize = 64;

/// A client for Pulsar's REST API, configured from a broker URL that the facade has already validated.
pub(super) struct Server {
    admin: String,
    tenant: String,
    namespace: String,
    token: Option<String>,
    partitions: u32,
    ca_file: Option<String>,
    agent: Agent,
}

impl Server {
    pub(super) fn of_url(text: &str) -> Result<Self, LabError> {
        let (scheme, rest) = text
            .split_once("://")
            .ok_or_else(|| LabError::Usage("the Pulsar URL is not valid".to_owned()))?;
        let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, path) = address.split_once('/').unwrap_or((address, ""));
        let pairs: Vec<_> = query.split('&').filter_map(|pair| pair.split_once('=')).collect();
        let value = |name: &str| {
            let found = pairs.iter().rev().find(|(found, _)| *found == name);
            found.map(|(_, value)| percent_decode_str(value).decode_utf8_lossy().into_owned())
        };
        let mut names = path.split('/').filter(|name| !name.is_empty());
        let mut name = |default: &str| names.next().unwrap_or(default).to_owned();
        let (tenant, namespace) = (name("public"), name("default"));
        let token = match value("tokenfile") {
            Some(file) => {
                let what = format!("reading the token in {file}");
                Some(std::fs::read_to_string(file).map_err(LabError::doing(what))?.trim().to_owned())
            }
            None => value("token").map(|token| token.trim().to_owned()),
        };
        let ca_file = value("cacertfile");
        Ok(Self {
            admin: value("admin")
                .map(|url| url.trim_end_matches('/').to_owned())
                .unwrap_or_else(|| admin_of(hosts, scheme == "pulsar+ssl")),
            tenant,
            namespace,
            token,
            partitions: value("partitions").and_then(|number| number.parse().ok()).unwrap_or(0),
            agent: agent(ca_file.as_deref())?,
            ca_file,
        })
    }

    /// The base URL of the REST API.
    pub(super) fn admin(&self) -> &str {
        &self.admin
    }

    pub(super) const fn is_partitioned(&self) -> bool {
        self.partitions > 0
    }

    /// The extra arguments for `pulsar-admin`. The token appears only as `$TOKEN`.
    pub(super) fn cli_auth_args(&self) -> String {
        let login = if self.token.is_some() {
            " --auth-plugin org.apache.pulsar.client.impl.auth.AuthenticationToken --auth-params token:$TOKEN"
        } else {
            ""
        };
        let ca_file = self.ca_file.as_deref().map(|file| format!(" --tls-trust-cert-path {}", word(file)));
        format!("{login}{}", ca_file.unwrap_or_default())
    }

    /// A topic's fully qualified name.
    pub(super) fn name(&self, topic: &str) -> String {
        format!("persistent://{}/{}/{topic}", self.tenant, self.namespace)
    }

    /// A topic's REST path. A run's names need no escaping.
    pub(super) fn path(&self, topic: &str) -> String {
        format!("/admin/v2/persistent/{}/{}/{topic}", self.tenant, self.namespace)
    }

    /// Pulsar's version. Fails if the server is not Pulsar.
    pub(super) fn version(&self) -> Result<String, Error> {
        let text = self.get("/admin/v2/brokers/version")?;
        let version = text.trim().trim_matches('"');
        let is_version =
            version.starts_with(|c: char| c.is_ascii_digit()) && version.len() <= MAX_VERSION_LEN;
        if is_version { Ok(version.to_owned()) } else { Err(Error::NotPulsar) }
    }

    pub(super) fn get(&self, path: &str) -> Result<String, Error> {
        self.request(&Method::GET, path)
    }

    /// Deletes a topic and its subscriptions. A missing topic is not an error.
    pub(super) fn delete(&self, topic: &str, partitioned: bool) -> Result<(), Error> {
        let suffix = if partitioned { "/partitions" } else { "" };
        match self.request(&Method::DELETE, &format!("{}{suffix}?force=true", self.path(topic))) {
            Err(Error::Status { status: 404, .. }) => Ok(()),
            response => response.map(drop),
        }
    }

    /// Follows redirects to the broker that owns the topic.
    fn request(&self, method: &Method, path: &str) -> Result<String, Error> {
        let mut url = format!("{}{path}", self.admin);
        for _ in 0..MAX_REDIRECTS {
            let response = self.call(method, &url)?;
            let location =
                response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
            match location
                .filter(|location| response.status().is_redirection() && self.may_redirect_to(location))
            {
                Some(location) => location.clone_into(&mut url),
                None => return read(response),
            }
        }
        read(self.call(method, &url)?)
    }

    /// Never downgrades from TLS, because the request carries the token.
    fn may_redirect_to(&self, location: &str) -> bool {
        location.starts_with("https://")
            || (location.starts_with("http://") && self.admin.starts_with("http://"))
    }

    fn call(&self, method: &Method, url: &str) -> Result<Response<Body>, Error> {
        let mut request = Request::builder().method(method.clone()).uri(url);
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        Ok(self.agent.run(request.body(()).map_err(ureq::Error::from)?)?)
    }
}

fn read(mut response: Response<Body>) -> Result<String, Error> {
    let status = response.status().as_u16();
    let text = response.body_mut().read_to_string()?;
    if (200..300).contains(&status) {
        return Ok(text);
    }
    // The body may be JSON or an HTML page.
    let json: Value = serde_json::from_str(&text).unwrap_or_default();
    let reason = json["reason"].as_str().and_then(|reason| reason.lines().next());
    Err(Error::Status { status, reason: reason.map(|reason| format!(": {reason}")).unwrap_or_default() })
}

fn agent(ca_file: Option<&str>) -> Result<Agent, LabError> {
    let mut tls = TlsConfig::builder();
    if let Some(file) = ca_file {
        let pem = std::fs::read(Path::new(file)).map_err(LabError::doing(format!("reading {file}")))?;
        let certificates: Vec<_> = parse_pem(&pem)
            .filter_map(|item| match item {
                Ok(PemItem::Certificate(certificate)) => Some(certificate),
                _ => None,
            })
            .collect();
        tls = tls.root_certs(RootCerts::new_with_certs(&certificates));
    }
    let agent = Agent::config_builder()
        .timeout_global(Some(TIMEOUT))
        .http_status_as_error(false)
        // Redirects are followed in `request`, because ureq would drop the token.
        .max_redirects(0)
        .max_redirects_will_error(false)
        .tls_config(tls.build());
    Ok(agent.build().new_agent())
}

/// The default REST API address, on the first host.
fn admin_of(hosts: &str, tls: bool) -> String {
    let first = hosts.split(',').next().unwrap_or_default();
    let host = match first.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => host,
        _ => first,
    };
    let host = if host.is_empty() { "localhost" } else { host };
    if tls { format!("https://{host}:8443") } else { format!("http://{host}:8080") }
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
            assert_eq!(server.path("t"), format!("/admin/v2/persistent/{path}/t"), "{url}");
            assert_eq!(server.name("t"), format!("persistent://{path}/t"), "{url}");
        }
    }

    #[test]
    fn token_is_decoded_and_omitted_from_cli_arguments() {
        let server = Server::of_url("pulsar://h?token=se%25cret&partitions=3").unwrap();
        assert_eq!(server.token.as_deref(), Some("se%cret"));
        assert!(server.is_partitioned());
        assert!(
            server.cli_auth_args().ends_with(" --auth-params token:$TOKEN"),
            "{}",
            server.cli_auth_args()
        );
    }
}
