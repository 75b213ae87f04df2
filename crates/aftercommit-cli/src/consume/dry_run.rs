//! `consume --try`: runs sample messages in one transaction, and rolls it back.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use aftercommit::core::dead_letter::readable;
use aftercommit::core::{MessageId, Origin, StoreError, inert};
use aftercommit::inbox::Session as _;
use aftercommit::{FailureClass, IdSource, Message};
use aftercommit_diagnostics::describe;

use super::dialect::Dialect;
use super::handler::SqlHandler;
use crate::args::SampleArgs;
use crate::config::Config;
use crate::error::CliError;
use crate::json::Document;
use crate::mapping::{Id, Mapped, Mapping, Value};
use crate::samples::{self, Sample};
use crate::table::MAX_CELL;
use crate::{exit, output};

pub(super) async fn run<S: Dialect>(
    store: &S,
    config: &Config,
    mapping: &Arc<Mapping>,
    (file, args): (&Path, &SampleArgs),
) -> Result<u8, CliError> {
    let samples = samples::read(file)?;
    if args.event_type.is_some() && mapping.event_type.is_some() {
        return Err(CliError::Usage(
            "the config file sets `type`, so --type would be ignored; remove one of them".to_owned(),
        ));
    }
    let handler = SqlHandler::prepare(store, mapping).await?;
    let failed = |error: StoreError| CliError::context("failed to try the samples")(error);
    let mut session = store.open().await.map_err(failed)?;
    session.begin().await.map_err(failed)?;
    let (mut applied, mut failures) = (HashMap::<MessageId, &Sample>::new(), 0);
    for sample in &samples {
        let place = format!("{}:{}", file.display(), sample.line);
        let message = message(sample, config, args)
            .map_err(|what| CliError::InvalidLine(format!("{place}: {what}")))?;
        let mapped = mapping.read(&message);
        print_values(&place, mapping, &mapped);
        let result = match (&mapped.id, &mapped.route, &mapped.values) {
            (Ok(Some(id)), ..) if applied.contains_key(id) => {
                let first = applied[id];
                let skipped = format!("skipped as a duplicate of line {}", first.line);
                if first.body == sample.body {
                    output::out(format!("  {skipped}"));
                    continue;
                }
                Err(format!(
                    "{skipped}, which is a different message; choose an id that differs between any two"
                ))
            }
            (Err(reason), ..) | (_, Err(reason), _) | (.., Err(reason)) => {
                Err(format!("dead-lettered: {reason}"))
            }
            (Ok(id), Ok(route), Ok(values)) => {
                session.savepoint().await.map_err(failed)?;
                let result = apply(&handler, session.connection(), *route, values).await;
                if result.is_ok() {
                    applied.extend(id.clone().map(|id| (id, sample)));
                    session.release().await.map_err(failed)?;
                } else {
                    session.rollback_to().await.map_err(failed)?;
                }
                result
            }
        };
        if let Err(what) = result {
            failures += 1;
            output::out(format!("  would be {}", inert(what)));
        }
    }
    session.rollback().await.map_err(failed)?;
    Ok(summary(samples.len(), failures))
}

/// Returns the exit code.
pub(super) fn summary(samples: usize, failures: usize) -> u8 {
    let plural = if samples == 1 { "" } else { "s" };
    output::out(format!("tried {samples} sample{plural}, {failures} failed; all changes were rolled back"));
    if failures == 0 { exit::OK } else { exit::FAILED }
}

/// The error says what would become of the message.
async fn apply<S: Dialect>(
    handler: &SqlHandler<S>,
    db: &mut S::Connection,
    route: usize,
    values: &[Value],
) -> Result<(), String> {
    let ran = handler.run(db, route, values, |statement, rows| {
        let rows = match rows {
            _ if statement.is_call() => "called".to_owned(),
            1 => "1 row".to_owned(),
            _ => format!("{rows} rows"),
        };
        output::out(format!("  {} at line {}: {rows}", statement.keyword(), statement.at.line));
    });
    ran.await.map_err(|failure| {
        let result = if failure.class() == FailureClass::Poison { "dead-lettered" } else { "retried" };
        format!("{result}: {}", failure.chain())
    })?;
    S::check_deferred(db).await.map_err(|error| format!("retried: {}", describe(&error)))
}

fn print_values(place: &str, mapping: &Mapping, mapped: &Mapped) {
    let shown = |text: Option<&str>| text.map_or_else(|| "none".to_owned(), |text| readable(text, 300));
    let id = match &mapping.id {
        Id::Library(IdSource::Native | IdSource::Position) => "from the broker".to_owned(),
        _ => shown(mapped.id.as_ref().ok().and_then(Option::as_ref).map(MessageId::as_str)),
    };
    let key = mapped.key.as_ref().map(|key| format!(", key {}", shown(Some(&String::from_utf8_lossy(key)))));
    output::out(format!(
        "{place}: id {id}, type {}{}",
        shown(mapped.event_type.as_deref()),
        key.unwrap_or_default()
    ));
    let (Ok(route), Ok(values)) = (&mapped.route, &mapped.values) else { return };
    let route = &mapping.routes[*route];
    for (parameter, value) in route.parameters.iter().zip(values) {
        output::out(format!("  :{} = {}", parameter.name, readable(&value.to_string(), MAX_CELL)));
    }
    if route.statements.is_empty() {
        output::out("  no statements");
    }
}

/// Adds what a broker would deliver beside the body.
pub(super) fn message(sample: &Sample, config: &Config, args: &SampleArgs) -> Result<Message, String> {
    let mut message = Message::default().with_id(format!("sample-{}", sample.line));
    (message.body, message.key) = (sample.body.clone().map(Into::into), sample.key.clone().map(Into::into));
    if let (Some(pointer), Some(body)) = (&args.key, &sample.body) {
        message.key = Some(Document::parse(body).map_err(|error| error.to_string())?.text(pointer)?.into());
    }
    message.headers = args.header.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect();
    message.origin = Origin {
        destination: args.topic.clone().unwrap_or_else(|| config.first().source.clone()),
        routing_key: args.routing_key.clone(),
        position: Some(sample.line.to_string()),
    };
    message.event_type = args.event_type.clone().or_else(|| config.mapping.cloud_event_type(&message));
    Ok(message)
}
