//! Applies sample messages in one transaction, and rolls it back.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::inbox::driver::Session as _;
use aftercommit_diagnostics::command::{CommandError, dry_run_failed};
use aftercommit_mapping::Decoder;

use crate::check::check;
use crate::database::{Samples, Steps};
use crate::error::MirrorError;
use crate::state::State;
use crate::writer::{Received, Writer};
use crate::{Mirror, MirrorStore, Parser};

/// What a dry run reports.
#[derive(Debug)]
pub enum Step {
    /// The index of the next sample, and the lines that describe its change.
    Preview(usize, Vec<String>),
    /// What the last sample would cause in place of its change, such as `be retried`, and why.
    Failed(&'static str, String),
    /// Why a change is still deferred after the last sample.
    Deferred(String),
}

pub(crate) async fn run<S: MirrorStore>(
    store: &S,
    mirror: &Mirror,
    decoder: Decoder,
    samples: Samples<'_>,
    report: Steps<'_>,
) -> Result<(), CommandError> {
    check(store, mirror).await?;
    let mut session = store.open().await.map_err(dry_run_failed)?;
    session.begin().await.map_err(dry_run_failed)?;
    let writer = Writer::begin(store, session.connection(), mirror, State::new(None)).await;
    let mut writer = writer.map_err(dry_run_failed)?;
    let parser = Parser::new(decoder);
    for (index, message) in samples.enumerate() {
        let message = message?;
        let event = parser.parse(&message).map(Arc::new).map_err(MirrorError::Invalid);
        report(Step::Preview(index, event.as_ref().map(|event| writer.preview(event)).unwrap_or_default()));
        let applied =
            async { writer.apply(&[Received::new(event?, String::new(), message.key.as_deref())]).await };
        match applied.await {
            Ok(_) => {}
            Err(MirrorError::Database(error)) => return Err(dry_run_failed(error)),
            Err(MirrorError::Invalid(reason)) => report(Step::Failed("be dead-lettered", reason)),
            Err(MirrorError::Mismatch(reason)) => report(Step::Failed("pause the mirror", reason)),
            Err(MirrorError::Conflict(reason)) => report(Step::Failed("be retried", reason)),
        }
    }
    while writer.retry(0, Duration::MAX).await.map_err(dry_run_failed)? > 0 {}
    for reason in writer.state.deferred_reasons() {
        report(Step::Deferred(reason.to_owned()));
    }
    session.rollback().await.map_err(dry_run_failed)
}
