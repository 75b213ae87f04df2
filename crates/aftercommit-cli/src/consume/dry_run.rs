//! `consume --try`: runs sample messages in one transaction, and rolls it back.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use aftercommit::core::dead_letter::readable;
use aftercommit::core::{MessageId, Origin, inert};
use aftercommit::{IdSource, Message};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::json::Document;
use aftercommit_mapping::{Id, Mapped};
use aftercommit_statements::{Mapping, Statement, StatementStore as _};

use crate::args::SampleArgs;
use crate::config::Config;
use crate::database::{Database, with_store};
use crate::samples::{self, Sample};
use crate::table::MAX_CELL;
use crate::{exit, output};

pub(super) async fn run(
    database: &Database,
    config: &Config,
    mapping: &Arc<Mapping>,
    (file, args): (&Path, &SampleArgs),
) -> Result<u8, CommandError> {
    let samples = samples::read(file)?;
    if args.event_type.is_some() && mapping.event_type.is_some() {
        return Err(CommandError::Usage(
            "the config file sets `type`, so --type would be ignored; remove one of them".to_owned(),
        ));
    }
    let mut transaction = with_store!(database, |store| store.dry_run(mapping)).await?;
    let (mut applied, mut failures) = (HashMap::<MessageId, &Sample>::new(), 0);
    for sample in &samples {
        let place = format!("{}:{}", file.display(), sample.line);
        let message = message(sample, config, args)
            .map_err(|what| CommandError::InvalidLine(format!("{place}: {what}")))?;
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
                let result = transaction.apply(*route, values, &mut print_rows).await?;
                if result.is_ok() {
                    applied.extend(id.clone().map(|id| (id, sample)));
                }
                result
            }
        };
        if let Err(what) = result {
            failures += 1;
            output::out(format!("  would be {}", inert(what)));
        }
    }
    transaction.rollback().await?;
    Ok(summary(samples.len(), failures))
}

/// Returns the exit code.
pub(super) fn summary(samples: usize, failures: usize) -> u8 {
    let plural = if samples == 1 { "" } else { "s" };
    output::out(format!("tried {samples} sample{plural}, {failures} failed; all changes were rolled back"));
    if failures == 0 { exit::OK } else { exit::FAILED }
}

fn print_rows(statement: &Statement, rows: u64) {
    let rows = match rows {
        _ if statement.is_call() => "called".to_owned(),
        1 => "1 row".to_owned(),
        _ => format!("{rows} rows"),
    };
    output::out(format!("  {} at line {}: {rows}", statement.keyword(), statement.at.line));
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
