//! The page of an error.

use askama::Template;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};

use super::{Layout, render};
use crate::error::{PageError, Problem};
use crate::request::Session;

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage {
    layout: Layout,
    problem: Problem,
}

/// Replaces the response of an error with its page, which needs the session. An unreadable page reloads itself until it can be read.
pub(crate) fn render_error(mut response: Response, session: &Session, is_page: bool) -> Response {
    let Some(error) = response.extensions_mut().remove::<PageError>() else { return response };
    let (status, problem) = error.explain(session.admin());
    let layout =
        Layout::new(session, "", &problem.title).live(is_page && status == StatusCode::SERVICE_UNAVAILABLE);
    (status, render(&ErrorPage { layout, problem })).into_response()
}
