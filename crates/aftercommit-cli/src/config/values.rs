//! Parses the values of single keys.

use std::fmt::Display;
use std::time::Duration;

use aftercommit::core::ConfigError;
use aftercommit::{IdSource, Retention, RetryPolicy, Subscription};
use aftercommit_diagnostics::DatabaseKind;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::Id;
use aftercommit_mapping::source::{NOTATION, Part, Source};
use aftercommit_statements::Syntax;

use super::Schema;
use super::environment::{expand_name, expand_url};
use super::table::Entry;
use crate::args::parse_duration;
use crate::args::url::DATABASE;

pub(super) fn schema(entry: &Entry<'_>) -> Result<Schema, CommandError> {
    Ok(Schema { name: entry.parse(expand_name)?, template: entry.text()?.to_owned() })
}

/// The syntax of the database that the option, else the file, else the environment names. Only a command that needs the URL
/// reports what is wrong with it.
pub(super) fn syntax(option: Option<&str>, in_file: Option<&Entry<'_>>) -> Option<Syntax> {
    let url = match (option, in_file) {
        (None, Some(entry)) => {
            let template = entry.text().ok()?;
            expand_url(template).unwrap_or_else(|_| template.to_owned())
        }
        _ => DATABASE.given(option).ok()??.url,
    };
    Some(match DatabaseKind::of(&url).ok()? {
        DatabaseKind::MySql => Syntax::MySql,
        DatabaseKind::Sqlite => Syntax::Sqlite,
        _ => Syntax::Standard,
    })
}

/// Parses a name after replacing its environment variables.
pub(super) fn name_with<T, E: Display>(
    entry: &Entry<'_>,
    parse: impl FnOnce(String) -> Result<T, E>,
) -> Result<T, CommandError> {
    parse(entry.parse(expand_name)?).map_err(|error| entry.at.error(error))
}

pub(super) fn retry_policy(entry: &Entry<'_>) -> Result<RetryPolicy, CommandError> {
    let delays: Result<Vec<_>, _> = entry.items().iter().map(|delay| delay.parse(parse_duration)).collect();
    RetryPolicy::new(delays?).map_err(|error| entry.at.error(error))
}

/// A number per second, or a text such as `600/m` or `5/10s`.
pub(super) fn rate(entry: &Entry<'_>) -> Result<(u32, Duration), CommandError> {
    const EXPECTED: &str = "expected a whole number of messages per second, or a rate such as \"600/m\" or \"5/10s\", \
        from one per minute to a million per second";
    let parse = |text: &str| {
        let (messages, per) = text.split_once('/').unwrap_or((text, "s"));
        let per = parse_duration(per.trim()).or_else(|_| parse_duration(&format!("1{}", per.trim())));
        messages.trim().parse().ok().zip(per.ok())
    };
    let per_second = || Some((entry.count(i32::MAX).ok()?.try_into().ok()?, Duration::from_secs(1)));
    let intervals = Duration::from_micros(1)..=Duration::from_mins(1);
    let rate = entry.text().ok().map_or_else(per_second, parse);
    rate.filter(|(messages, per)| {
        per.checked_div(*messages).is_some_and(|interval| intervals.contains(&interval))
    })
    .ok_or_else(|| entry.at.error(EXPECTED))
}

pub(super) fn retention_age(
    entry: &Entry<'_>,
    subscription: &Subscription,
) -> Result<Duration, CommandError> {
    let age = entry.parse(parse_duration)?;
    // Checked as the consumer will, here for the line number. The consumer logs the warnings.
    let check = || Retention::new(age).apply_to(&mut subscription.clone());
    let checked: Result<(), ConfigError> =
        tracing::subscriber::with_default(tracing::subscriber::NoSubscriber::new(), check);
    checked.map(|()| age).map_err(|error| entry.at.error(error))
}

/// A source for `id`, `type` or `key`, which is neither the whole body nor one of `refused`. `more` lists further choices.
pub(super) fn source_except(entry: &Entry<'_>, refused: &[Part], more: &str) -> Result<Source, CommandError> {
    let is_allowed = |source: &Source| !source.is_whole(&Part::Body) && !refused.contains(&source.part);
    entry.parse(|text| match Source::parse(text) {
        Err(error) if text.starts_with('/') || text.contains(":/") => Err(error),
        parsed => parsed.ok().filter(is_allowed).ok_or_else(|| format!("expected {NOTATION}{more}")),
    })
}

pub(super) fn id_of(entry: &Entry<'_>) -> Result<Id, CommandError> {
    let expected = |at: &Entry<'_>| {
        at.at.error(format!(
            "expected \"native\", \"cloudevents\", \"position\", or one or a list of: {NOTATION}, \"type\""
        ))
    };
    let part = |item: &Entry<'_>| source_except(item, &[Part::Id], "").map_err(|_| expected(item));
    Ok(match entry.text().ok() {
        Some("native") => Id::Library(IdSource::Native),
        Some("cloudevents") => Id::Library(IdSource::CloudEvents),
        Some("position") => Id::Library(IdSource::Position),
        _ if entry.items().is_empty() => return Err(expected(entry)),
        _ => Id::Parts(entry.items().iter().map(part).collect::<Result<_, _>>()?),
    })
}
