//! Decides what the end of a request means for its message.

use std::time::{Duration, SystemTime};

use aftercommit_core::Failure;
use aftercommit_core::driver::chain;
use aftercommit_core::driver::dead_letter::readable;
use aftercommit_inbox::driver::lease::{NoResponse, Refused};
use aftercommit_inbox::lease::Throttled;
use http::Response;
use http::header::{CONTENT_TYPE, LOCATION, RETRY_AFTER};
use url::Url;

use crate::event::essence;
use crate::html;
use crate::redact::Secrets;

/// How many bytes of a response a failure keeps.
const EXCERPT: usize = 400;

const MIN_RETRY_AFTER: Duration = Duration::from_secs(1);
const MAX_RETRY_AFTER: Duration = Duration::from_mins(10);

/// The endpoint that a request went to. The cause of each failure comes first, because a list of dead letters shows only the start
/// of an error.
pub(crate) struct Target<'a> {
    /// Its URL without secrets.
    pub(crate) name: &'a str,
    pub(crate) secrets: &'a Secrets,
    /// Whether its work can continue outside a transaction, where no claim keeps a repeated request from running beside it.
    pub(crate) is_external: bool,
}

impl Target<'_> {
    pub(crate) fn decide(&self, response: &Response<Vec<u8>>) -> Result<(), Failure> {
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let mut reason = format!("status {} from {}", status.as_u16(), self.name);
        let body = self.secrets.redact(text_of(response).trim());
        if let Some(location) = self.location(response) {
            reason = format!("{reason}, a redirect to {location}, which is not followed; use the final URL");
        } else if !body.is_empty() {
            reason = format!("{reason}: {}", readable(&body, EXCERPT));
        }
        let failure = match status.as_u16() {
            400 | 413 | 415 | 422 => Refused::failure(reason),
            429 => Failure::transient(reason).with_source(Throttled::default()),
            // A gateway sends these when it has had no response itself.
            502 => self.no_response(reason, false),
            504 => self.no_response(reason, true),
            _ => Failure::transient(reason),
        };
        if let Some(delay) = retry_after(response) {
            return Err(failure.retry_after(delay));
        }
        Err(failure)
    }

    pub(crate) fn lost(&self, error: &(dyn std::error::Error + 'static)) -> Failure {
        self.no_response(format!("lost the connection to {}: {}", self.name, chain(error)), false)
    }

    pub(crate) fn timed_out(&self, limit: Duration) -> Failure {
        self.no_response(format!("no response within {limit:?} from {}", self.name), true)
    }

    pub(crate) fn not_connected(&self, error: &(dyn std::error::Error + 'static)) -> String {
        format!(
            "failed to connect to {}: {}; start the application, or correct the URL",
            self.name,
            chain(error)
        )
    }

    fn no_response(&self, reason: String, is_timeout: bool) -> Failure {
        Failure::transient(reason).with_source(NoResponse::new(is_timeout || self.is_external))
    }

    /// A redirect's target. Its credentials, query or a long path segment may be a secret that the endpoint's own URL does not have.
    fn location(&self, response: &Response<Vec<u8>>) -> Option<String> {
        let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection())?;
        let url = Url::parse(self.name).ok()?.join(location.to_str().ok()?).ok()?;
        let mut secrets = self.secrets.clone();
        secrets.add_path(&url);
        Some(readable(&(url.origin().ascii_serialization() + &secrets.redact(url.path())), EXCERPT))
    }
}

fn text_of(response: &Response<Vec<u8>>) -> String {
    let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    if content_type.is_some_and(|it| essence(it).eq_ignore_ascii_case("text/html")) {
        return html::text(response.body());
    }
    String::from_utf8_lossy(response.body()).into_owned()
}

/// A number of seconds or a date. Anything else is ignored.
fn retry_after(response: &Response<Vec<u8>>) -> Option<Duration> {
    let text = response.headers().get(RETRY_AFTER)?.to_str().ok()?.trim();
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let delay = if is_number {
        text.parse().map_or(Duration::MAX, Duration::from_secs)
    } else {
        httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).unwrap_or_default()
    };
    Some(delay.clamp(MIN_RETRY_AFTER, MAX_RETRY_AFTER))
}
