//! What handlers take from a request.

use std::collections::HashMap;
use std::sync::Arc;

use aftercommit_admin::driver::Recording;
use aftercommit_admin::{Admin, Operation, Operator};
use axum::extract::{FromRequestParts, OriginalUri, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::PageError;
use crate::pages::PAGE_SIZE;
use crate::{Console, User};

/// The console and the authenticated user of one request.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) console: Arc<Console>,
    pub(crate) user: User,
}

impl Session {
    pub(crate) fn new(console: &Arc<Console>, user: User) -> Self {
        Self { console: Arc::clone(console), user }
    }

    pub(crate) fn admin(&self) -> &Admin {
        &self.console.admin
    }

    pub(crate) fn may_change(&self) -> bool {
        !self.console.is_read_only && !self.user.is_read_only
    }

    pub(crate) fn require_changes(&self) -> Result<(), PageError> {
        let fix = "Use a console or an account that may make changes.";
        if self.may_change() { Ok(()) } else { Err(PageError::forbidden("Your access is read-only.", fix)) }
    }

    /// A change that cannot be recorded is not made.
    pub(crate) async fn record(
        &self,
        operation: &Operation<'_>,
        selected: Option<u64>,
    ) -> Result<Recording, PageError> {
        let operator = Operator::new(&self.user.name, "console");
        let stop = self.console.stop.child_token();
        let recording = self.admin().record(&operator, operation, selected, stop).await;
        recording.map_err(|error| PageError::not_changed(self.admin(), error))
    }
}

impl<S: Sync> FromRequestParts<S> for Session {
    type Rejection = StatusCode;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, StatusCode> {
        parts.extensions.get().cloned().ok_or(StatusCode::UNAUTHORIZED)
    }
}

/// The parameters in the URL. Unlike axum's `Query`, it fails with a page.
pub(crate) struct Params<T>(pub(crate) T);

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, PageError> {
        parse(parts.uri.query().unwrap_or_default()).map(Self)
    }
}

/// The selection of a change. A mistyped filter is an error, because ignoring it would select more.
pub(crate) struct Exact<T>(pub(crate) T);

impl<S: Sync, T: Serialize + DeserializeOwned> FromRequestParts<S> for Exact<T> {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, PageError> {
        let text = parts.uri.query().unwrap_or_default();
        let selection: T = parse(text)?;
        let known =
            parse::<HashMap<String, String>>(&serde_urlencoded::to_string(&selection).unwrap_or_default())?;
        let mut given = parse::<Vec<(String, String)>>(text)?.into_iter();
        let is_known =
            |name: &str| matches!(name, "action" | "only" | "selected") || known.contains_key(name);
        match given.find(|(name, value)| !value.is_empty() && !is_known(name)) {
            Some((name, _)) => Err(PageError::invalid(format!("there is no filter {name:?}"))),
            None => Ok(Self(selection)),
        }
    }
}

/// The ids of the rows that were checked in a list, if the request comes from one.
///
/// The list's form always sends `only`, so that checking no row cannot select all of them. Its values are percent-encoded a second time,
/// because a form does not preserve control characters.
pub(crate) struct Checked<T>(pub(crate) Option<Vec<T>>);

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Checked<T> {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, PageError> {
        let (pairs, mut ids) =
            (parse::<Vec<(String, String)>>(parts.uri.query().unwrap_or_default())?, Vec::new());
        for (_, value) in pairs.iter().filter(|(name, _)| name == "selected") {
            let decoded = parse::<Vec<(String, T)>>(&format!("id={}", value.replace('&', "%26")))?;
            ids.extend(decoded.into_iter().map(|(_, id)| id));
        }
        match ids.len() {
            0 if pairs.iter().any(|(name, _)| name == "only") => Err(PageError::nothing_selected()),
            0 => Ok(Self(None)),
            1..=PAGE_SIZE => Ok(Self(Some(ids))),
            _ => Err(PageError::invalid(format!("more than {PAGE_SIZE} rows are selected"))),
        }
    }
}

/// Parses a query string or a form.
pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, PageError> {
    // PostgreSQL rejects it, which would look like a fault of the database.
    if text.contains("%00") {
        return Err(PageError::invalid("a value contains a NUL character"));
    }
    serde_urlencoded::from_str(text).map_err(PageError::invalid)
}

/// Adds parameters to a relative link.
pub(crate) fn link(page: &str, params: &impl Serialize) -> String {
    match serde_urlencoded::to_string(params) {
        Ok(query) if query.is_empty() => page.to_owned(),
        Ok(query) => format!("{page}{}{query}", if page.contains('?') { '&' } else { '?' }),
        // Without its parameters, the link would select everything.
        Err(_) => "#".to_owned(),
    }
}

/// The last segment of the path as the browser sent it, before a service removed the console's prefix.
pub(crate) fn last_segment(request: &Request) -> &str {
    let uri = request.extensions().get::<OriginalUri>().map_or(request.uri(), |original| &original.0);
    uri.path().rsplit('/').next().unwrap_or_default()
}
