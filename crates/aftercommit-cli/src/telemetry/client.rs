//! The exporter's HTTP client. It also reports failures, whose causes the exporter discards.

use std::time::{Duration, Instant};

use aftercommit_diagnostics::command::CommandError;
use async_trait::async_trait;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT;
use parking_lot::Mutex;
use ureq::Agent;
#[cfg(feature = "otel-tls")]
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};

use super::Variable;
use crate::output;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Client {
    agent: Agent,
    /// Warnings name the variable, because its URL can hold a password.
    variable: String,
    warned_at: Mutex<Option<Instant>>,
}

impl Client {
    pub(super) fn new(endpoint: &Variable) -> Result<Self, CommandError> {
        let millis = Variable::of_exporter("TIMEOUT").and_then(|timeout| timeout.value.parse::<u32>().ok());
        let timeout = millis.filter(|millis| *millis > 0).map(|millis| Duration::from_millis(millis.into()));
        let config = Agent::config_builder()
            .timeout_global(Some(timeout.unwrap_or(OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT)))
            .http_status_as_error(false)
            // The headers can hold a token, which must not reach another host.
            .max_redirects(0)
            .max_redirects_will_error(false);
        #[cfg(feature = "otel-tls")]
        let config = {
            let roots = Variable::of_exporter("CERTIFICATE").as_ref().map(read_roots).transpose()?;
            let tls = TlsConfig::builder()
                .unversioned_rustls_crypto_provider(aftercommit::core::driver::tls::provider())
                .root_certs(roots.unwrap_or(RootCerts::WebPki));
            config.tls_config(tls.build())
        };
        let agent = config.build().new_agent();
        Ok(Self { agent, variable: endpoint.name.clone(), warned_at: Mutex::new(None) })
    }

    fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ureq::Error> {
        let (head, body) = request.into_parts();
        let (head, mut body) = self.agent.run(Request::from_parts(head, &body[..]))?.into_parts();
        Ok(Response::from_parts(head, body.read_to_vec()?.into()))
    }

    fn warn(&self, cause: &str) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            output::warn(format!(
                "failed to export spans: {cause}; check the collector, and that {} names its OTLP/HTTP port. \
                 Messages are not affected",
                self.variable
            ));
        }
    }
}

#[async_trait]
impl HttpClient for Client {
    /// Blocks, which the batch processor's thread allows.
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let result = self.send(request);
        match &result {
            Ok(response) if response.status().is_success() => {}
            Ok(response) => self.warn(&format!("the collector returned {}", response.status())),
            // These quote a URL.
            Err(ureq::Error::BadUri(_) | ureq::Error::RequireHttpsOnly(_)) => self.warn("the URL is invalid"),
            Err(error) => self.warn(&error.to_string()),
        }
        Ok(result?)
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

#[cfg(feature = "otel-tls")]
fn read_roots(Variable { name, value: path }: &Variable) -> Result<RootCerts, CommandError> {
    let invalid = |why: String| {
        CommandError::Usage(format!(
            "failed to read {path}: {why}; set {name} to a PEM file of CA certificates"
        ))
    };
    let pem = std::fs::read(path).map_err(|error| invalid(error.to_string()))?;
    let certificates: Vec<_> = parse_pem(&pem)
        .filter_map(|item| match item {
            Ok(PemItem::Certificate(certificate)) => Some(certificate),
            _ => None,
        })
        .collect();
    if certificates.is_empty() {
        return Err(invalid("it has no certificate".to_owned()));
    }
    Ok(RootCerts::new_with_certs(&certificates))
}
