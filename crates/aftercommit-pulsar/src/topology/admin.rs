//! A blocking client for the REST API. Every request has a timeout.

use std::cell::OnceCell;

use aftercommit_core::driver::tls::provider;
use aftercommit_core::{BoxError, BrokerError, ConfigError, Secret};
use serde_json::Value;
use tokio::task::spawn_blocking;
use ureq::http::{HeaderMap, Method, Request, Response, StatusCode, header};
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};
use ureq::{Agent, Body};

use crate::config::Config;
use crate::error::{PRODUCT, without_stack_trace};

/// Brokers redirect requests to the owner of the topic.
const MAX_REDIRECTS: usize = 5;

pub(crate) struct Api {
    base: String,
    agent: Agent,
    token: Option<Secret>,
    /// Why an [optional](Self::optional) resource could not be read.
    pub(super) first_refusal: OnceCell<String>,
}

#[derive(Debug)]
pub(super) enum ApiResponse {
    /// Success. An empty body is `Value::Null`.
    Done(Value),
    /// The resource does not exist.
    Missing(String),
    /// The resource already exists.
    Exists,
    /// The request was rejected, for example because of an invalid name or a disabled feature.
    Invalid(String),
}

/// Runs requests on a blocking thread. If the future is dropped, they still run to completion.
pub(crate) async fn with_api<T: Send + 'static>(
    config: &Config,
    requests: impl FnOnce(&Api) -> Result<T, BrokerError> + Send + 'static,
) -> Result<T, BrokerError> {
    let (config, token) = (config.clone(), config.bearer_token().await?);
    let result = spawn_blocking(move || requests(&Api::new(&config, token)?)).await;
    // The closure panicked, or the runtime is shutting down.
    result.unwrap_or_else(|error| Err(backend(Box::new(error))))
}

impl Api {
    fn new(config: &Config, token: Option<Secret>) -> Result<Self, BrokerError> {
        let mut tls = TlsConfig::builder().unversioned_rustls_crypto_provider(provider());
        if let Some(path) = &config.authority {
            let pem = std::fs::read(path).map_err(|error| {
                let reason = format!("failed to read {}: {error}", path.display());
                ConfigError::Invalid { what: "the CA certificate file", reason }
            })?;
            let certificates: Vec<_> = parse_pem(&pem)
                .filter_map(|item| match item {
                    Ok(PemItem::Certificate(certificate)) => Some(certificate),
                    _ => None,
                })
                .collect();
            // They replace the default roots, so no server would be trusted.
            if certificates.is_empty() && config.admin_base().starts_with("https://") {
                let reason =
                    format!("{} contains no certificate; set cacertfile to a PEM file", path.display());
                return Err(ConfigError::Invalid { what: "the CA certificate file", reason }.into());
            }
            tls = tls.root_certs(RootCerts::new_with_certs(&certificates));
        }
        let agent = Agent::config_builder()
            .timeout_global(Some(config.request_timeout))
            .timeout_connect(Some(config.connect_timeout))
            .http_status_as_error(false)
            // Redirects are followed by hand, because ureq drops the token when it is redirected to another broker.
            .max_redirects(0)
            .max_redirects_will_error(false)
            .tls_config(tls.build())
            .build()
            .new_agent();
        Ok(Self { base: config.admin_base(), agent, token, first_refusal: OnceCell::new() })
    }

    pub(super) fn get(&self, path: &str) -> Result<ApiResponse, BrokerError> {
        self.request(&Method::GET, path, None)
    }

    pub(super) fn put(&self, path: &str, body: Option<&Value>) -> Result<ApiResponse, BrokerError> {
        self.request(&Method::PUT, path, body)
    }

    pub(super) fn post(&self, path: &str, body: &Value) -> Result<ApiResponse, BrokerError> {
        self.request(&Method::POST, path, Some(body))
    }

    pub(super) fn delete(&self, path: &str) -> Result<ApiResponse, BrokerError> {
        self.request(&Method::DELETE, path, None)
    }

    /// The status and body of any response.
    pub(crate) fn text(&self, method: &Method, path: &str) -> Result<(u16, String), BrokerError> {
        let mut response = self.follow(method, path, None)?;
        let body = response.body_mut().read_to_string();
        let body = body.map_err(|error| self.unreachable(error.to_string(), Some(Box::new(error))))?;
        Ok((response.status().as_u16(), body))
    }

    /// A binary resource. `Ok(Err)`: why the API refuses it.
    pub(super) fn bytes(&self, path: &str) -> Result<Result<Vec<u8>, String>, BrokerError> {
        let mut response = self.follow(&Method::GET, path, None)?;
        let status = response.status();
        // Without the default limit of 10 MB, which a decompressed entry can exceed.
        let body = response.body_mut().with_config().read_to_vec();
        let body = body.map_err(|error| self.unreachable(error.to_string(), Some(Box::new(error))))?;
        if status.is_success() {
            return Ok(Ok(body));
        }
        let reason = refusal(status, &String::from_utf8_lossy(&body));
        match status.as_u16() {
            401 => self.authenticate().map(|()| Err(reason)),
            // The others are temporary: 412 means that the topic is being moved.
            403..=405 => Ok(Err(reason)),
            _ => Err(self.unreachable(reason, None)),
        }
    }

    /// The response headers of a resource; none if it is missing.
    pub(super) fn headers(&self, path: &str) -> Result<HeaderMap, BrokerError> {
        let response = self.follow(&Method::GET, path, None)?;
        match response.status() {
            status if status.is_success() => Ok(response.into_parts().0.headers),
            StatusCode::NOT_FOUND => Ok(HeaderMap::new()),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Err(self.denied(status, "")),
            status => Err(self.unreachable(refusal(status, ""), None)),
        }
    }

    /// Fetches a policy or statistics. Returns `None` if they are unset, or refused with any status.
    pub(super) fn optional(&self, path: &str) -> Result<Option<Value>, BrokerError> {
        let mut response = self.follow(&Method::GET, path, None)?;
        let status = response.status();
        let reason = match self.parse_response(status, &mut response) {
            Ok(ApiResponse::Done(value)) => return Ok(Some(value).filter(|value| !value.is_null())),
            _ => refusal(status, ""),
        };
        tracing::debug!(path, reason, "skipping what cannot be read");
        self.first_refusal.get_or_init(|| reason);
        Ok(None)
    }

    /// Fails with [`BrokerError::Denied`] if the API rejects the token. Does not check authorisation.
    pub(super) fn authenticate(&self) -> Result<(), BrokerError> {
        let response = self.call(&Method::GET, &format!("{}/admin/v2/clusters", self.base), None)?;
        match response.status() {
            // Only 401 concerns authentication.
            status @ StatusCode::UNAUTHORIZED => Err(self.denied(status, "")),
            status if status.is_server_error() => {
                Err(self.unreachable(format!("the REST API returned {status}"), None))
            }
            _ => Ok(()),
        }
    }

    fn request(&self, method: &Method, path: &str, body: Option<&Value>) -> Result<ApiResponse, BrokerError> {
        let mut response = self.follow(method, path, body)?;
        self.parse_response(response.status(), &mut response)
    }

    /// Sends a request and follows redirects.
    fn follow(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Response<Body>, BrokerError> {
        let mut url = format!("{}/admin/v2/{path}", self.base);
        for _ in 0..=MAX_REDIRECTS {
            let response = self.call(method, &url, body)?;
            if !response.status().is_redirection() {
                return Ok(response);
            }
            url = self.redirect_target(&response)?;
        }
        Err(self.unreachable(format!("the REST API redirected more than {MAX_REDIRECTS} times"), None))
    }

    fn call(&self, method: &Method, url: &str, body: Option<&Value>) -> Result<Response<Body>, BrokerError> {
        let mut request = Request::builder().method(method.clone()).uri(url);
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.expose()));
        }
        let text = body.map(Value::to_string).unwrap_or_default();
        let request = request.header(header::CONTENT_TYPE, "application/json").body(text);
        let request = request.map_err(|error| backend(Box::new(error)))?;
        let response = self.agent.run(request);
        response.map_err(|error| {
            let reason = match error {
                ureq::Error::Timeout(_) => {
                    "the REST API did not respond within connect_timeout or request_timeout".to_owned()
                }
                _ => error.to_string(),
            };
            self.unreachable(reason, Some(Box::new(error)))
        })
    }

    /// Never follows a redirect from TLS to plain HTTP, because the token is sent along.
    fn redirect_target(&self, response: &Response<Body>) -> Result<String, BrokerError> {
        let location = response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
        match location {
            Some(url) if url.starts_with("https://") => Ok(url.to_owned()),
            Some(url) if url.starts_with("http://") && self.base.starts_with("http://") => Ok(url.to_owned()),
            _ => Err(self.unreachable("the REST API sent an insecure or invalid redirect".to_owned(), None)),
        }
    }

    fn parse_response(
        &self,
        status: StatusCode,
        response: &mut Response<Body>,
    ) -> Result<ApiResponse, BrokerError> {
        let text = response.body_mut().read_to_string().map_err(|error| backend(Box::new(error)))?;
        let reason = || api_reason(&text).unwrap_or_else(|| format!("the REST API returned {status}"));
        match status.as_u16() {
            200..=299 if text.is_empty() => Ok(ApiResponse::Done(Value::Null)),
            // The health endpoint returns plain text.
            200..=299 => Ok(ApiResponse::Done(serde_json::from_str(&text).unwrap_or(Value::String(text)))),
            401 | 403 => Err(self.denied(status, &text)),
            404 => Ok(ApiResponse::Missing(reason())),
            409 => Ok(ApiResponse::Exists),
            400..=499 => Ok(ApiResponse::Invalid(reason())),
            _ => Err(self.unreachable(reason(), None)),
        }
    }

    fn denied(&self, status: StatusCode, text: &str) -> BrokerError {
        let reason = refusal(status, text);
        BrokerError::Denied { product: PRODUCT, address: self.base.clone(), reason }
    }

    pub(super) fn unreachable(&self, reason: String, source: Option<BoxError>) -> BrokerError {
        BrokerError::Unreachable { product: PRODUCT, address: self.base.clone(), reason, source }
    }
}

/// The `reason` field of an error response, if there is one.
#[must_use]
pub fn api_reason(text: &str) -> Option<String> {
    let json: Value = serde_json::from_str(text).ok()?;
    json["reason"].as_str().map(without_stack_trace).filter(|reason| !reason.is_empty())
}

/// The API returns 401 both for an invalid token and for a missing permission. Only the message distinguishes them.
fn refusal(status: StatusCode, text: &str) -> String {
    let reason = api_reason(text).map(|reason| format!(": {reason}")).unwrap_or_default();
    format!("the REST API returned {status}{reason}")
}

fn backend(source: BoxError) -> BrokerError {
    BrokerError::Backend { product: PRODUCT, action: "call the REST API", source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_includes_the_api_reason_if_present() {
        let missing =
            r#"{"reason":"Unauthorized to do [CREATE_TOPIC] on [sales/eu]\n\tat com.example.Stack"}"#;
        let text = refusal(StatusCode::UNAUTHORIZED, missing);
        assert!(text.starts_with("the REST API returned 401 Unauthorized: "), "{text}");
        assert!(text.contains("[CREATE_TOPIC] on [sales/eu]"), "{text}");
        for other in ["", "<html>401</html>", "{}", r#"{"reason":""}"#, r#"{"reason":null}"#] {
            assert_eq!(refusal(StatusCode::FORBIDDEN, other), "the REST API returned 403 Forbidden");
        }
    }
}
