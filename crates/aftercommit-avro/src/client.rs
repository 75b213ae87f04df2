//! Requests a schema and its references, and distinguishes an outage from a fault of one schema.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::chain;
use percent_encoding::percent_decode_str;
use schemreg::error::error_code::{INVALID_SCHEMA, INVALID_VERSION};
use schemreg::{
    ConfluentSchemaRegistry, RetryPolicy, SchemaId, SchemaRegError, SchemaRegistryClient, SchemaType,
};
use url::{Host, Url};

use crate::error::{DecodeError, RegistryError};
use crate::schema::Schema;

const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_REFERENCES: usize = 256;

/// How the values of one schema id are encoded.
pub(crate) enum Format {
    Avro(Schema),
    Json,
    Protobuf,
}

pub(crate) struct Client {
    http: ConfluentSchemaRegistry,
    /// Without credentials.
    pub(crate) url: String,
}

enum Fault {
    Request(SchemaRegError),
    Schema(String),
}

impl Client {
    pub(crate) fn new(url: &str) -> Result<Self, ConfigError> {
        let invalid = |reason: String| ConfigError::Invalid { what: "the schema registry URL", reason };
        let mut url = parse(url).map_err(invalid)?;
        // The caller repeats a failed fetch with its own backoff.
        let mut http =
            ConfluentSchemaRegistry::builder().request_timeout(TIMEOUT).retry_policy(RetryPolicy::none());
        if has_credentials(&url) {
            let decode = |text| {
                let decoded = percent_decode_str(text).decode_utf8();
                decoded.map_err(|_| invalid("the user or password is not percent-encoded UTF-8".to_owned()))
            };
            http = http.basic_auth(decode(url.username())?, decode(url.password().unwrap_or_default())?);
        }
        url.set_password(None)
            .and_then(|()| url.set_username(""))
            .map_err(|()| invalid("it has no host; write https://HOST:PORT".to_owned()))?;
        let url = url.as_str().trim_end_matches('/').to_owned();
        let http = http.url(&url).build().map_err(|e| invalid(e.to_string()))?;
        Ok(Self { http, url })
    }

    /// The inner error concerns only the values with this schema.
    pub(crate) async fn format(&self, id: u32) -> Result<Result<Format, DecodeError>, RegistryError> {
        // Registries reject an id beyond Java's `int` like a wrong path, so one message would pause the consumer.
        if i32::try_from(id).is_err() {
            return Ok(Err(DecodeError::UnknownSchema { id }));
        }
        let invalid = |reason| Ok(Err(DecodeError::InvalidSchema { id, reason }));
        match self.request(id).await {
            Ok(format) => Ok(Ok(format)),
            Err(Fault::Schema(reason)) => invalid(reason),
            Err(Fault::Request(e)) if is_not_found(&e) => Ok(Err(DecodeError::UnknownSchema { id })),
            Err(Fault::Request(e)) if is_invalid(&e) => invalid(e.to_string()),
            Err(Fault::Request(e)) => Err(RegistryError { id, url: self.url.clone(), reason: outage(&e) }),
        }
    }

    async fn request(&self, id: u32) -> Result<Format, Fault> {
        let root = self.http.get_schema_by_id(SchemaId::new(id)).await.map_err(Fault::Request)?;
        match root.schema_type {
            SchemaType::Json => Ok(Format::Json),
            SchemaType::Protobuf => Ok(Format::Protobuf),
            _ => Schema::parse(&self.with_references(root).await?).map(Format::Avro).map_err(Fault::Schema),
        }
    }

    /// The text of each schema, after those that it references.
    async fn with_references(&self, root: Arc<schemreg::Schema>) -> Result<Vec<Arc<str>>, Fault> {
        let (mut texts, mut seen, mut stack) = (Vec::new(), HashSet::new(), vec![root]);
        while let Some(schema) = stack.pop() {
            let next =
                schema.references.iter().find(|r| seen.insert((r.subject.clone(), r.version.as_i32())));
            let Some(next) = next else {
                texts.push(Arc::clone(&schema.schema));
                continue;
            };
            if seen.len() > MAX_REFERENCES {
                return Err(Fault::Schema(format!("it references more than {MAX_REFERENCES} schemas")));
            }
            let referenced = match self.http.get_schema_by_version(&next.subject, next.version).await {
                Ok(referenced) => referenced,
                Err(e) if is_not_found(&e) => {
                    return Err(Fault::Schema(format!(
                        "it references version {} of the subject {:?}, which was not found",
                        next.version, next.subject
                    )));
                }
                Err(e) => return Err(Fault::Request(e)),
            };
            stack.extend([schema, referenced]);
        }
        Ok(texts)
    }
}

/// No error repeats a part of the URL, which may contain a password.
fn parse(url: &str) -> Result<Url, String> {
    const FORM: &str = "write https://USER:PASSWORD@HOST:PORT/PATH, and percent-encode the user and password";
    let url = Url::parse(url).map_err(|e| format!("{e}; {FORM}"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(format!("the scheme is not http or https; {FORM}"));
    }
    // These are also the result of a password with an unencoded `/`, `?` or `#`.
    if url.path().contains('@') || url.query().is_some() || url.fragment().is_some() {
        return Err(format!("it has a query, a fragment or an @ in its path; {FORM}"));
    }
    let is_loopback = match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    };
    // The client refuses this too, with a message about its own API.
    if has_credentials(&url) && url.scheme() == "http" && !is_loopback {
        return Err("http would send the password unencrypted to another host; use https".to_owned());
    }
    Ok(url)
}

fn has_credentials(url: &Url) -> bool {
    !url.username().is_empty() || url.password().is_some()
}

/// A 404 without one of the registry's error codes comes from a wrong path or a proxy.
fn is_not_found(error: &SchemaRegError) -> bool {
    error.is_api_error() && error.is_not_found()
}

/// After it is built, the client reports a configuration error only for an unknown schema type or an invalid subject.
fn is_invalid(error: &SchemaRegError) -> bool {
    error.is_config_error() || matches!(error.error_code(), Some(INVALID_SCHEMA | INVALID_VERSION))
}

/// Omits the response's text, in which a proxy may repeat the request's credentials.
fn outage(error: &SchemaRegError) -> String {
    const UNAVAILABLE: &str = "check that the registry is running and reachable";
    const WRONG_URL: &str = "check that the URL and its path lead to a Confluent-compatible API";
    match error {
        SchemaRegError::Network(cause) => {
            format!("{}; {UNAVAILABLE}, and for https that its certificate is trusted", chain(cause))
        }
        SchemaRegError::Auth { status, .. } => {
            format!(
                "it returned HTTP {status}; check the user and password in the URL, and their permissions"
            )
        }
        SchemaRegError::Http { status, .. } if error.is_retryable() => {
            format!("it returned HTTP {status}; {UNAVAILABLE}")
        }
        SchemaRegError::Http { status, .. } => {
            format!("it returned HTTP {status} without a schema; {WRONG_URL}")
        }
        // Apicurio uses 0 for an unknown path.
        SchemaRegError::Api { error_code: code @ (0 | 404 | 405), .. } => {
            format!("it returned error code {code}; {WRONG_URL}")
        }
        SchemaRegError::Api { error_code, .. } => {
            format!("it returned error code {error_code}; check the registry's log")
        }
        _ => format!("the response is not a schema, or is larger than 16 MiB; {WRONG_URL}"),
    }
}
