//! Why a page, or a part of one, cannot be shown.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_admin::Admin;
use aftercommit_core::StoreError;
use askama::Template;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

const OUTAGE_ADVICE: &str = "Check that the database is running and reachable.";
const TABLES_ADVICE: &str = "Check the schema, the table prefix and the role's privileges. With the same schema and prefix, `aftercommit migrate` creates missing tables.";

#[derive(Clone, Debug)]
pub(crate) enum PageError {
    Store(Arc<StoreError>),
    Other(StatusCode, Problem),
}

/// An error in words.
#[derive(Clone, Debug, Template)]
#[template(path = "problem.html")]
pub(crate) struct Problem {
    pub(crate) title: String,
    pub(crate) what: String,
    pub(crate) fix: &'static str,
}

impl PageError {
    fn new(status: StatusCode, title: &str, what: impl Display, fix: &'static str) -> Self {
        Self::Other(status, Problem { title: title.to_owned(), what: what.to_string(), fix })
    }

    pub(crate) fn invalid(what: impl Display) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            "Invalid request",
            what,
            "Go back, and check the address or the form.",
        )
    }

    pub(crate) fn nothing_selected() -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            "Nothing is selected",
            "Nothing was changed.",
            "Go back, and select at least one row.",
        )
    }

    pub(crate) fn forbidden(what: &str, fix: &'static str) -> Self {
        Self::new(StatusCode::FORBIDDEN, "Not allowed", what, fix)
    }

    pub(crate) fn not_found(what: &str, fix: &'static str) -> Self {
        Self::new(StatusCode::NOT_FOUND, "Not found", what, fix)
    }

    pub(crate) fn timed_out(limit: Duration) -> Self {
        let what = format!("The database did not respond within {} s.", limit.as_secs());
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "Cannot read the database", what, OUTAGE_ADVICE)
    }

    /// For the error of a change, which must not read like that of a page.
    pub(crate) fn not_changed(admin: &Admin, error: StoreError) -> Self {
        let (status, problem) = Self::from(error).explain(admin);
        Self::Other(status, Problem { title: "The change failed".to_owned(), ..problem })
    }

    pub(crate) fn explain(&self, admin: &Admin) -> (StatusCode, Problem) {
        match self {
            Self::Other(status, problem) => (*status, problem.clone()),
            Self::Store(error) => {
                let (what, advice) = admin.explain(error);
                let fix = if error.is_retryable() { advice.unwrap_or(OUTAGE_ADVICE) } else { TABLES_ADVICE };
                (
                    StatusCode::SERVICE_UNAVAILABLE,
                    Problem { title: "Cannot read the database".to_owned(), what, fix },
                )
            }
        }
    }
}

/// The result of one part of a page. An error of its table affects only that part, and an outage fails the page.
pub(crate) fn part<T>(
    admin: &Admin,
    name: &str,
    result: Result<T, impl Into<PageError>>,
) -> Result<Result<T, Problem>, PageError> {
    match result.map_err(Into::into) {
        Ok(value) => Ok(Ok(value)),
        Err(PageError::Store(error)) if !error.is_retryable() => {
            let (_, problem) = PageError::Store(error).explain(admin);
            Ok(Err(Problem { title: format!("Cannot read {name}"), ..problem }))
        }
        Err(error) => Err(error),
    }
}

impl From<StoreError> for PageError {
    fn from(error: StoreError) -> Self {
        Self::Store(Arc::new(error))
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        (StatusCode::INTERNAL_SERVER_ERROR, axum::Extension(self)).into_response()
    }
}
