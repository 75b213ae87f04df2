//! `consume --try` for a mirrored source.

use std::path::Path;
use std::sync::Arc;

use aftercommit::core::{StoreError, inert};
use aftercommit::inbox::Session as _;

use super::dry_run::{message, summary};
use crate::args::SampleArgs;
use crate::config::Config;
use crate::error::CliError;
use crate::mirror::event::Parser;
use crate::mirror::{self, Mirror, MirrorError, MirrorStore, Received, State, Writer};
use crate::{output, samples};

const FAILED: &str = "failed to try the samples";

pub(super) async fn run<S: MirrorStore>(
    store: &S,
    config: &Config,
    mirror: &Mirror,
    (file, args): (&Path, &SampleArgs),
) -> Result<u8, CliError> {
    let samples = samples::read(file)?;
    if samples.iter().filter_map(|sample| sample.body.as_deref()).any(samples::is_avro_json) {
        return Err(CliError::Usage(format!(
            "{} is in Avro's JSON encoding, which lacks the schema; use --check, and set `schema_registry` to read the topic",
            file.display()
        )));
    }
    mirror::check(store, mirror).await?;
    let failed = |error: StoreError| CliError::context(FAILED)(error);
    let mut session = store.open().await.map_err(failed)?;
    session.begin().await.map_err(failed)?;
    let writer = Writer::begin(store, session.connection(), mirror, State::new(None)).await;
    let mut writer = writer.map_err(CliError::context(FAILED))?;
    let (parser, mut failures) = (Parser::new(config.mapping.decoder.clone()), 0);
    for sample in &samples {
        let place = format!("{}:{}", file.display(), sample.line);
        let message = message(sample, config, args)
            .map_err(|what| CliError::InvalidLine(format!("{place}: {what}")))?;
        let event = parser.parse(&message).map(Arc::new).map_err(MirrorError::Invalid);
        let preview = event.as_ref().map(|event| writer.preview(event)).unwrap_or_default();
        output::out(format!("{place}: {}", preview.join("\n  ")).trim_end());
        let applied =
            async { writer.apply(&[Received::new(event?, String::new(), message.key.as_deref())]).await };
        let (result, reason) = match applied.await {
            Ok(_) => continue,
            Err(MirrorError::Database(error)) => return Err(CliError::context(FAILED)(error)),
            Err(MirrorError::Invalid(reason)) => ("be dead-lettered", reason),
            Err(MirrorError::Mismatch(reason)) => ("pause the mirror", reason),
            Err(MirrorError::Conflict(reason)) => ("be retried", reason),
        };
        failures += 1;
        output::out(format!("  would {result}: {}", inert(reason)));
    }
    while writer.retry().await.map_err(CliError::context(FAILED))? > 0 {}
    for reason in writer.state.deferred_reasons() {
        failures += 1;
        output::out(format!("would be deferred: {}", inert(reason)));
    }
    session.rollback().await.map_err(failed)?;
    Ok(summary(samples.len(), failures))
}
