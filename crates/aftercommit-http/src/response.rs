//! Decides what the end of a request means for its message.

use std::time::{Duration, SystemTime};

use aftercommit_core::Failure;
use aftercommit_core::driver::chain;
use aftercommit_core::driver::dead_letter::readable;
use aftercommit_inbox::driver::lease::NoResponse;
use aftercommit_inbox::lease::Throttled;
use http::Response;
use http::header::{LOCATION, RETRY_AFTER};

use crate::client::SendError;
use crate::redact::Secrets;

/// How many bytes of a response a failure keeps.
const EXCERPT: usize = 400;

const MIN_RETRY_AFTER: Duration = Duration::from_secs(1);
const MAX_RETRY_AFTER: Duration = Duration::from_mins(10);

/// `target` names the endpoint. The cause comes first, because a list of dead letters shows only the start of an error.
pub(crate) fn decide(
    result: Result<Response<Vec<u8>>, SendError>,
    target: &str,
    secrets: &Secrets,
) -> Result<(), Failure> {
    let no_response = |cause: String| Failure::transient(cause).with_source(NoResponse::default());
    let response = result.map_err(|error| match error {
        SendError::Connect(error) => not_connected(target, &*error),
        SendError::Lost(error) => no_response(format!("lost the connection to {target}: {}", chain(&*error))),
        SendError::TimedOut(limit) => no_response(format!("no response within {limit:?} from {target}")),
    })?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let body = secrets.redact(String::from_utf8_lossy(response.body()).trim());
    let mut reason = format!("status {} from {target}", status.as_u16());
    if status.is_redirection() && response.headers().contains_key(LOCATION) {
        reason += ", a redirect, which is not followed; use the final URL";
    } else if !body.is_empty() {
        reason = format!("{reason}: {}", readable(&body, EXCERPT));
    }
    let failure = match status.as_u16() {
        400 | 413 | 415 | 422 => Failure::poison(reason),
        429 => Failure::transient(reason).with_source(Throttled::default()),
        _ => Failure::transient(reason),
    };
    if let Some(delay) = retry_after(&response) {
        return Err(failure.retry_after(delay));
    }
    Err(failure)
}

pub(crate) fn not_connected(target: &str, error: &(dyn std::error::Error + 'static)) -> Failure {
    Failure::infrastructure(format!(
        "failed to connect to {target}: {}; start the application, or correct the URL",
        chain(error)
    ))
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
