//! The path under which the console is served, and its health probe.

use std::str::FromStr;

use aftercommit_core::ConfigError;
use axum::Router;
use axum::http::StatusCode;
use axum::http::header::CACHE_CONTROL;
use axum::routing::get;

/// A path such as `/ops/messages`, for [`Console::path_prefix`](crate::Console::path_prefix). It is parsed with or without its first and
/// last slash, and displayed with only the first. The default is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PathPrefix(String);

impl FromStr for PathPrefix {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        // A browser or proxy would rewrite any other segment.
        let is_valid = |segment: &str| {
            !matches!(segment, "" | "." | "..")
                && segment.chars().all(|c| c.is_ascii_alphanumeric() || "-_.~".contains(c))
        };
        match text.trim_matches('/') {
            "" => Ok(Self::default()),
            path if path.split('/').all(is_valid) => Ok(Self(format!("/{path}"))),
            _ => Err(ConfigError::Invalid {
                what: "the console's path prefix",
                reason: "expected a path such as /ops/messages, with names of ASCII letters, digits and -_.~"
                    .to_owned(),
            }),
        }
    }
}

impl std::fmt::Display for PathPrefix {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Serves the pages under the prefix. The probe is also at the root, because a load balancer sends it past the proxy.
pub(crate) fn mount(pages: Router, PathPrefix(prefix): &PathPrefix) -> Router {
    if prefix.is_empty() {
        return with_probe(pages);
    }
    let text = "This address is outside the console's path prefix. A proxy must forward the whole path.\n";
    let outside = Router::new().fallback(async move || (StatusCode::NOT_FOUND, text));
    Router::new().nest_service(prefix, with_probe(pages)).fallback_service(with_probe(outside))
}

/// The probe does not read the database: anyone can send it, and during an outage the console must stay reachable to report that.
fn with_probe(router: Router) -> Router {
    let probe = get(async || ([(CACHE_CONTROL, "no-store")], "ok\n"));
    router.route("/healthz", probe.clone()).route("/readyz", probe)
}
