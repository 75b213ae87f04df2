//! The keys of the config file.

use std::time::Duration;

use aftercommit::core::identity::Field;
use aftercommit::core::{ConfigError, ConsumerName};
use aftercommit::{IdPolicy, IdSource, Retention, RetryPolicy, Subscription};

use super::parameter::{Kind, Parameter, Source};
use super::table::{Entry, File};
use super::{ANY_TYPE, Config, Route, default_prefetch, parse_binding, parse_storage, statement};
use crate::args::parse_duration;
use crate::error::CliError;
use crate::json::Pointer;

const MAX_LANES: usize = 64;
const MAX_BATCH: usize = 1000;

pub(super) fn config(name: &str, text: &str) -> Result<Config, CliError> {
    let file = File { name, text };
    let document = file.parse()?;
    let root = file.root(&document);
    let [
        consumer,
        broker,
        source,
        bindings,
        database,
        id,
        event_type,
        failures,
        retry,
        blocking_keys,
        blocking_dead_letters,
        retention,
        circuit_breaker,
        rate_limit,
        lanes,
        max_batch,
        declare,
        migrate,
        on,
    ] = root.keys([
        "consumer",
        "broker",
        "source",
        "bindings",
        "database",
        "id",
        "type",
        "failures",
        "retry",
        "blocking_keys",
        "blocking_dead_letters",
        "retention",
        "circuit_breaker",
        "rate_limit",
        "lanes",
        "max_batch",
        "declare",
        "migrate",
        "on",
    ])?;
    let consumer =
        consumer.ok_or_else(|| root.missing("consumer", "\"inventory\""))?.parse(ConsumerName::new)?;
    let source = source.ok_or_else(|| root.missing("source", "\"orders\""))?;
    let mut subscription = source.parse(|source| Subscription::new(consumer.as_str(), source))?;
    for binding in bindings.iter().flat_map(Entry::items) {
        subscription.bindings.push(binding.parse(parse_binding)?);
    }
    subscription.retry = retry.as_ref().map(retry_policy).transpose()?.unwrap_or_default();
    subscription.failures = failures.map(|entry| entry.parse(parse_storage)).transpose()?.unwrap_or_default();
    subscription.retry = with_blocking(&subscription, blocking_keys, blocking_dead_letters)?;
    let lanes = lanes.map(|lanes| lanes.count(MAX_LANES).map(|count| (count, lanes.at))).transpose()?;
    let max_batch = max_batch.map_or(Ok(1), |batch| batch.count(MAX_BATCH))?;
    let rate_limit = rate_limit.as_ref().map(rate).transpose()?;
    // With a rate limit, the library chooses a smaller one.
    subscription.prefetch =
        rate_limit.is_none().then(|| default_prefetch(lanes.as_ref().map(|(count, _)| *count), max_batch));
    let routes = on.iter().map(Entry::entries).collect::<Result<Vec<_>, _>>()?.concat();
    if routes.is_empty() {
        return Err(root.at.error(
            "missing key `on`; add a table such as [on.\"order.created\"], or [on.\"*\"] for any type",
        ));
    }
    Ok(Config {
        broker: broker.map(url).transpose()?,
        database: database.map(url).transpose()?,
        ids: id.as_ref().map(id_policy).transpose()?.unwrap_or_default(),
        event_type: event_type.map(|pointer| pointer.parse(Pointer::parse)).transpose()?,
        retention: retention.map(|age| retention_age(&age, &subscription)).transpose()?,
        subscription,
        lanes,
        max_batch,
        circuit_breaker: flag(circuit_breaker, false)?,
        rate_limit,
        declare: flag(declare, true)?,
        migrate: flag(migrate, true)?,
        routes: routes.iter().map(route).collect::<Result<_, _>>()?,
    })
}

fn flag(entry: Option<Entry<'_>>, default: bool) -> Result<bool, CliError> {
    entry.map_or(Ok(default), |entry| entry.boolean())
}

fn url(entry: Entry<'_>) -> Result<(super::SecretUrl, super::Location), CliError> {
    Ok((entry.text()?.to_owned().into(), entry.at))
}

fn retry_policy(entry: &Entry<'_>) -> Result<RetryPolicy, CliError> {
    let delays: Result<Vec<_>, _> = entry.items().iter().map(|delay| delay.parse(parse_duration)).collect();
    RetryPolicy::new(delays?).map_err(|error| entry.at.error(error))
}

/// A number per second, or a text such as `600/m` or `5/10s`.
fn rate(entry: &Entry<'_>) -> Result<(u32, Duration), CliError> {
    const EXPECTED: &str = "expected a whole number of messages per second, or a rate such as \"600/m\" or \"5/10s\", \
        from one per minute to a million per second";
    let parse = |text: &str| {
        let (messages, per) = text.split_once('/').unwrap_or((text, "s"));
        let per = parse_duration(per.trim()).or_else(|_| parse_duration(&format!("1{}", per.trim())));
        messages.trim().parse().ok().zip(per.ok())
    };
    let per_second = || Some((entry.count(usize::MAX).ok()?.try_into().ok()?, Duration::from_secs(1)));
    let intervals = Duration::from_micros(1)..=Duration::from_mins(1);
    let rate = entry.text().ok().map_or_else(per_second, parse);
    rate.filter(|(messages, per)| {
        per.checked_div(*messages).is_some_and(|interval| intervals.contains(&interval))
    })
    .ok_or_else(|| entry.at.error(EXPECTED))
}

fn with_blocking(
    subscription: &Subscription,
    keys: Option<Entry<'_>>,
    dead_letters: Option<Entry<'_>>,
) -> Result<RetryPolicy, CliError> {
    let (retry, keys) = (subscription.retry.clone(), keys.map(|entry| entry.boolean()).transpose()?);
    match dead_letters {
        Some(entry) if entry.boolean()? => {
            if subscription.has_failures_at_broker() {
                return Err(entry.at.error(
                    "only a dead letter in the database can block its key; set failures = \"database\"",
                ));
            }
            if keys == Some(false) {
                return Err(entry.at.error("it contradicts blocking_keys = false; remove one of the two"));
            }
            Ok(retry.blocking_dead_letters())
        }
        _ if keys == Some(true) => Ok(retry.blocking_keys()),
        _ => Ok(retry),
    }
}

fn retention_age(entry: &Entry<'_>, subscription: &Subscription) -> Result<Duration, CliError> {
    let age = entry.parse(parse_duration)?;
    // Checked as the consumer will, here for the line number. The consumer logs the warnings.
    let check = || Retention::new(age).apply_to(&mut subscription.clone());
    let checked: Result<(), ConfigError> =
        tracing::subscriber::with_default(tracing::subscriber::NoSubscriber::new(), check);
    checked.map(|()| age).map_err(|error| entry.at.error(error))
}

fn id_policy(entry: &Entry<'_>) -> Result<IdPolicy, CliError> {
    const EXPECTED: &str = "expected \"native\", \"cloudevents\", \"position\", or one or a list of: a JSON pointer such as \
        \"/orderId\", \"header:NAME\", \"type\", \"key\"";
    let field = |text: &str| match Source::parse(text) {
        Ok(Source::Field(pointer)) => Ok(Field::Json(pointer.to_string())),
        Ok(Source::Header(name)) => Ok(Field::Header(name)),
        Ok(Source::Type) => Ok(Field::EventType),
        Ok(Source::Key) => Ok(Field::Key),
        _ => Err(EXPECTED),
    };
    let source = match entry.text().ok() {
        Some("native") => IdSource::Native,
        Some("cloudevents") => IdSource::CloudEvents,
        Some("position") => IdSource::Position,
        _ if entry.items().is_empty() => return Err(entry.at.error(EXPECTED)),
        _ => IdSource::Fields(entry.items().iter().map(|item| item.parse(field)).collect::<Result<_, _>>()?),
    };
    Ok(IdPolicy::new(source))
}

fn route(entry: &Entry<'_>) -> Result<Route, CliError> {
    // TOML reads [on.order.created] as a table within a table.
    let is_nested =
        |inner: &Entry<'_>| inner.entries().is_ok_and(|keys| keys.iter().any(|key| key.name == "sql"));
    if let Some(inner) = entry.entries()?.iter().find(|inner| inner.name != "params" && is_nested(inner)) {
        let quoted = format!("[on.\"{}.{}\"]", entry.name, inner.name);
        return Err(inner.at.error(format!("an event type with a dot needs quotes: {quoted}")));
    }
    if entry.name != ANY_TYPE && entry.name.contains('*') {
        return Err(entry
            .at
            .error("event types are not patterns; write a table for each, or [on.\"*\"] for all others"));
    }
    let [sql, params] = entry.keys(["sql", "params"])?;
    let sql = sql.ok_or_else(|| entry.missing("sql", "\"UPDATE …\", or sql = [] to skip these messages"))?;
    let declared = params.iter().map(Entry::entries).collect::<Result<Vec<_>, _>>()?.concat();
    let parameters = declared.iter().map(parameter).collect::<Result<Vec<_>, _>>()?;
    let names: Vec<_> = declared.iter().map(|entry| entry.name).collect();
    let mut statements = Vec::new();
    for item in sql.items() {
        statements.extend(statement::parse(item.text()?, &names, &item.start_of_text())?);
    }
    let is_used = |index: usize| statements.iter().any(|statement| statement.parameters.contains(&index));
    if let Some((_, unused)) = declared.iter().enumerate().find(|(index, _)| !is_used(*index)) {
        return Err(unused
            .at
            .error(format!("no statement uses :{}; correct the name or remove it", unused.name)));
    }
    Ok(Route { event_type: entry.name.to_owned(), parameters, statements })
}

fn parameter(entry: &Entry<'_>) -> Result<Parameter, CliError> {
    let needs_type = || {
        let (name, kinds) = (entry.name, Kind::ALL.map(Kind::name).join(", "));
        entry.at.error(format!(
            "a parameter needs exactly one type, as in {name}.text = \"/{name}\"; the types are {kinds}"
        ))
    };
    if !entry.is_table() {
        return Err(needs_type());
    }
    let [text, integer, decimal, boolean, json, bytes] = Kind::ALL.map(Kind::name);
    let [typed @ .., optional] = entry.keys([text, integer, decimal, boolean, json, bytes, "optional"])?;
    let mut typed = Kind::ALL.into_iter().zip(typed).filter_map(|(kind, source)| Some((kind, source?)));
    let (Some((kind, source)), None) = (typed.next(), typed.next()) else { return Err(needs_type()) };
    Ok(Parameter { kind, source: source.parse(Source::parse)?, is_optional: flag(optional, false)? })
}
