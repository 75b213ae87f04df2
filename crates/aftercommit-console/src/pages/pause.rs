//! Pauses and resumes a consumer.

use aftercommit_admin::Operation;
use aftercommit_core::ConsumerName;
use aftercommit_inbox::driver::control::Pause;
use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use serde::Deserialize;

use super::{Layout, PageResult, given, render};
use crate::error::PageError;
use crate::request::{Params, Session, parse};

#[derive(Deserialize)]
pub(super) struct Target {
    consumer: String,
}

#[derive(Deserialize)]
struct Form {
    #[serde(default)]
    reason: String,
}

#[derive(Template)]
#[template(path = "pause.html")]
struct Confirmation {
    layout: Layout,
}

impl Target {
    /// Returns its current pause too. A mistyped name must not look like a success.
    async fn known(&self, session: &Session) -> Result<(ConsumerName, Option<Pause>), PageError> {
        session.require_changes()?;
        let consumer = session.admin().consumers().await?.into_iter().find(|it| it.name == self.consumer);
        let unknown = || {
            PageError::not_found(
                "The database has no consumer of this name.",
                "The overview lists the consumers.",
            )
        };
        let pause = consumer.ok_or_else(unknown)?.pause;
        Ok((ConsumerName::new(&self.consumer).map_err(PageError::invalid)?, pause))
    }
}

pub(super) async fn confirm(session: Session, Params(target): Params<Target>) -> PageResult {
    let title = format!("Pause {}?", target.known(&session).await?.0);
    Ok(render(&Confirmation { layout: Layout::new(&session, "overview", &title) }))
}

pub(super) async fn pause(session: Session, Params(target): Params<Target>, form: String) -> PageResult {
    let (Form { reason }, (consumer, earlier)) = (parse(&form)?, target.known(&session).await?);
    let reason = given(reason.trim()).or(earlier.map(|pause| pause.reason)).unwrap_or_default();
    let recording = session.record(&Operation::Pause(consumer.as_str(), &reason), None).await?;
    let changed = session.admin().pause(&consumer, &reason, recording).await;
    changed.map_err(|error| PageError::not_changed(session.admin(), error))?;
    Ok(Redirect::to("overview").into_response())
}

pub(super) async fn resume(session: Session, Params(target): Params<Target>) -> PageResult {
    let (consumer, _) = target.known(&session).await?;
    let recording = session.record(&Operation::Resume(consumer.as_str()), None).await?;
    let changed = session.admin().resume(&consumer, recording).await;
    changed.map_err(|error| PageError::not_changed(session.admin(), error))?;
    Ok(Redirect::to("overview").into_response())
}
