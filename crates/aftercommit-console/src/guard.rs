//! The checks that every request passes, and the headers that every response has.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{HOST, ORIGIN, SET_COOKIE};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Redirect, Response};
use tower_http::set_header::SetResponseHeaderLayer;

use crate::Console;
use crate::error::PageError;
use crate::pages::render_error;
use crate::request::{Session, last_segment};

/// Below the time for which a pool waits for a connection, so that an outage shows soon.
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; \
         base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    // With `no-referrer`, a browser would send a form without its origin.
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(crate) fn protect(routes: Router, console: Arc<Console>) -> Router {
    HEADERS.into_iter().fold(routes.layer(from_fn_with_state(console, guard)), |router, (name, value)| {
        router.layer(SetResponseHeaderLayer::if_not_present(
            HeaderName::from_static(name),
            HeaderValue::from_static(value),
        ))
    })
}

async fn guard(State(console): State<Arc<Console>>, mut request: Request, next: Next) -> Response {
    // HTTP/2 has the host in the URI.
    let host = request
        .headers()
        .get(HOST)
        .map_or_else(|| request.uri().authority().cloned(), |host| host.as_bytes().try_into().ok());
    let Some(host) = host.filter(|host| is_allowed(host, &console.hosts)) else {
        let text =
            "The console does not accept this host name. Add it with --allow-host or Console::allow_host.\n";
        return (StatusCode::FORBIDDEN, text).into_response();
    };
    if let Some(response) = accept_link(&console, &request) {
        return response;
    }
    let Some(user) = console.access.authenticate(&request) else { return console.access.refusal() };
    let session = Session::new(&console, user);
    request.extensions_mut().insert(session.clone());
    let is_page = request.method().is_safe();
    let response = if is_page {
        tokio::time::timeout(PAGE_TIMEOUT, next.run(request))
            .await
            .unwrap_or_else(|_| PageError::timed_out(PAGE_TIMEOUT).into_response())
    } else if !is_same_origin(request.headers(), &host, &console.hosts) {
        PageError::forbidden(
            "The request did not come from the console's own page.",
            "Open the console, and make the change there. Behind a proxy, add the name in the address bar with `--allow-host`.",
        )
        .into_response()
    } else if let Err(error) = session.require_changes() {
        error.into_response()
    } else {
        // In a task, so that a client that disconnects cannot cancel a transaction.
        console
            .changes
            .spawn(next.run(request))
            .await
            .unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
    };
    render_error(response, &session, is_page)
}

/// DNS rebinding needs a name, so an address is always allowed.
fn is_allowed(authority: &Authority, hosts: &[String]) -> bool {
    let name = authority.host();
    name.eq_ignore_ascii_case("localhost")
        || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || is_listed(authority, hosts)
}

fn is_listed(authority: &Authority, hosts: &[String]) -> bool {
    hosts.iter().any(|host| host.eq_ignore_ascii_case(authority.host()) || authority == host.as_str())
}

/// Protects against CSRF without a token that could expire or differ between instances. Browsers set these headers, and pages cannot.
fn is_same_origin(headers: &HeaderMap, host: &Authority, hosts: &[String]) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site == "same-origin";
    }
    // Over plain HTTP there is only the origin. A proxy may have replaced the host.
    let origin =
        headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()?.split_once("://")?.1.parse().ok());
    origin.is_some_and(|origin: Authority| origin == *host || is_listed(&origin, hosts))
}

/// Moves a link's token to a cookie, and out of the address bar.
fn accept_link(console: &Console, request: &Request) -> Option<Response> {
    let pairs = request.uri().query().filter(|_| request.method().is_safe())?.split('&');
    let cookie = pairs.clone().find_map(|pair| console.access.cookie_for(pair.strip_prefix("token=")?))?;
    let others = Vec::from_iter(pairs.filter(|pair| !pair.starts_with("token="))).join("&");
    let separator = if others.is_empty() { "" } else { "?" };
    let location = format!("./{}{separator}{others}", last_segment(request));
    Some(([(SET_COOKIE, cookie)], Redirect::to(&location)).into_response())
}
