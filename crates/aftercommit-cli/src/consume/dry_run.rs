//! `consume --try`: runs sample messages in one transaction, and rolls it back.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use aftercommit::core::driver::dead_letter::readable;
use aftercommit::core::driver::envelope::header::SCHEMA_VERSION;
use aftercommit::core::driver::inert;
use aftercommit::core::{MessageId, Origin};
use aftercommit::{IdSource, Message};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::json::Document;
use aftercommit_mapping::{Id, Mapped, Value};
use aftercommit_statements::{Mapping, Statement, StatementStore as _};

use crate::args::SampleArgs;
use crate::config::Config;
use crate::database::{Database, with_store};
use crate::samples::{self, Sample};
use crate::table::{MAX_CELL, counted};
use crate::{exit, output};

/// A sample that has an id and a route.
pub(super) struct Tried<'a> {
    /// With the event type that the mapping has read.
    #[cfg_attr(not(feature = "http"), expect(dead_code))]
    pub(super) message: &'a Message,
    /// `None` for a position id.
    #[cfg_attr(not(feature = "http"), expect(dead_code))]
    pub(super) id: Option<&'a MessageId>,
    pub(super) route: usize,
    values: &'a [Value],
}

/// How many samples were tried.
pub(super) struct Tally {
    pub(super) samples: usize,
    pub(super) failures: usize,
}

pub(super) const ROLLED_BACK: &str = "all changes were rolled back";

impl Tally {
    /// Returns the exit code. `effect` says what remains of them.
    pub(super) fn report(&self, effect: &str) -> u8 {
        let Self { samples, failures } = *self;
        output::out(format!("tried {}, {failures} failed; {effect}", counted(samples, "sample")));
        if failures == 0 { exit::OK } else { exit::FAILED }
    }
}

pub(super) async fn run(
    database: &Database,
    config: &Config,
    mapping: &Arc<Mapping>,
    samples: (&Path, &SampleArgs),
) -> Result<u8, CommandError> {
    let mut transaction =
        with_store!(database, |store| store.dry_run(&config.first().consumer, mapping)).await?;
    let apply = async |tried: Tried<'_>| transaction.apply(tried.route, tried.values, &mut print_rows).await;
    let tally = try_samples(config, mapping, samples, apply).await?;
    transaction.rollback().await?;
    Ok(tally.report(ROLLED_BACK))
}

/// Prints what becomes of each sample. The inner error of `apply` says that for one which fails.
pub(super) async fn try_samples(
    config: &Config,
    mapping: &Mapping,
    (file, args): (&Path, &SampleArgs),
    mut apply: impl AsyncFnMut(Tried<'_>) -> Result<Result<(), String>, CommandError>,
) -> Result<Tally, CommandError> {
    let samples = samples::read(file)?;
    if args.event_type.is_some() && mapping.event_type.is_some() {
        return Err(CommandError::Usage(
            "the config file sets `type`, so --type would be ignored; remove one of them".to_owned(),
        ));
    }
    let mut applied = HashMap::<MessageId, &Sample>::new();
    let mut failures = 0;
    for sample in &samples {
        let place = format!("{}:{}", file.display(), sample.line);
        let mut message = message(sample, config, args)
            .map_err(|what| CommandError::InvalidLine(format!("{place}: {what}")))?;
        let mapped = mapping.read(&message);
        message.event_type.clone_from(&mapped.event_type);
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
                let result =
                    apply(Tried { message: &message, id: id.as_ref(), route: *route, values }).await?;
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
    Ok(Tally { samples: samples.len(), failures })
}

fn print_rows(statement: &Statement, rows: u64) {
    let rows = if statement.is_call() { "called".to_owned() } else { counted(rows, "row") };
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
    if route.is_skipped() {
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
    message.schema_version =
        args.header.iter().rfind(|(name, _)| name == SCHEMA_VERSION).map(|(_, value)| value.clone());
    let destination = match &args.topic {
        Some(name) => config.select(name).map_or(name.as_str(), |it| it.destination()),
        None => config.first_selected().destination(),
    };
    message.origin = Origin {
        destination: destination.to_owned(),
        routing_key: args.routing_key.clone(),
        position: Some(sample.line.to_string()),
    };
    message.event_type = args.event_type.clone().or_else(|| config.mapping.cloud_event_type(&message));
    Ok(message)
}
