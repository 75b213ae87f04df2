//! The findings of `doctor`.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_admin::Admin;
use aftercommit_admin::driver::doctor::{Level, Uses};
use aftercommit_core::{Finding, Severity, StoreError};
use askama::Template;
use serde::Deserialize;

use super::{Badge, Layout, PageResult, Tone, render};
use crate::format::Age as _;
use crate::request::{Params, Session};

/// Another value checks again at once.
#[derive(Deserialize)]
pub(super) struct Run {
    run: Option<u32>,
}

#[derive(Template)]
#[template(path = "doctor.html")]
struct Report {
    layout: Layout,
    /// `None` while the checks run.
    findings: Option<Arc<Vec<Finding>>>,
    verdict: Badge,
    age: Option<Duration>,
    next_run: u32,
}

pub(super) async fn show(session: Session, Params(Run { run }): Params<Run>) -> PageResult {
    let (admin, doctor) = (session.admin().clone(), session.console.doctor.clone());
    let check = async move {
        let mut findings =
            if let Some(doctor) = doctor { doctor().await } else { check_database(&admin).await? };
        findings.sort_by_key(Level::of);
        Ok(findings)
    };
    let reading = session.console.reads.get(format!("doctor {run:?}"), check).await?;
    let (age, findings) = (reading.age, reading.current());
    Ok(render(&Report {
        layout: Layout::new(&session, "doctor", "Doctor").pending(findings.is_none()),
        verdict: verdict(findings.as_deref().map_or(&[], Vec::as_slice)),
        next_run: uuid::Uuid::new_v4().as_fields().0,
        findings,
        age,
    }))
}

async fn check_database(admin: &Admin) -> Result<Vec<Finding>, StoreError> {
    let broker = Finding::unchecked(
        "the broker",
        "this console has no connection to it, so its settings are unknown",
        "run `aftercommit doctor`, or add the check with `Console::doctor`",
    );
    let mut uses = Uses::default();
    uses.may_be_operator = true;
    Ok([admin.inbox().diagnose().await?, admin.check_tables(uses).await, vec![broker]].concat())
}

fn verdict(findings: &[Finding]) -> Badge {
    if findings.iter().any(|it| Level::of(it) <= Level::Risk) {
        Tone::Bad.badge("Fix the errors and risks: they prevent a start or can lose messages.")
    } else if findings.iter().any(|it| it.severity == Severity::Unseen) {
        Tone::Warning.badge("Something that can lose messages could not be checked.")
    } else {
        Tone::Good.badge("No risk of loss in what was checked.")
    }
}

const fn level(finding: &Finding) -> Badge {
    match Level::of(finding) {
        Level::Error => Tone::Bad.badge("Error"),
        Level::Risk => Tone::Bad.badge("Risk"),
        Level::Warning => Tone::Warning.badge("Warning"),
        _ => Tone::Neutral.badge("Unchecked"),
    }
}
