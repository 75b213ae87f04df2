//! The keys of the config file.

use std::fmt::Display;
use std::time::Duration;

use aftercommit::core::{ConfigError, ConsumerName, FailureStorage};
use aftercommit::{IdSource, Retention, RetryPolicy, Subscription};
use aftercommit_diagnostics::DatabaseKind;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::source::{NOTATION, Part, Source};
use aftercommit_mapping::{Decoder, Id};
use aftercommit_statements::Mapping;
use aftercommit_statements::{Location, Syntax};

use super::environment::{expand_name, expand_url};
use super::mirror::{MIRROR_KEYS, refuse_unused};
use super::post_keys::posting;
use super::posting::DEFAULT_LANES;
use super::sources::sources;
use super::table::{Entry, File, flag};
use super::{Config, default_prefetch, parse_storage};
use crate::args::parse_duration;
use crate::args::url::DATABASE;

const MAX_LANES: i32 = 64;
/// A lane that posts holds no connection.
const MAX_POSTING_LANES: i32 = 1000;
/// The library's default in lease mode.
const PREFETCH_PER_POSTING_LANE: usize = 5;
const MAX_BATCH: i32 = 1000;

/// A transaction's fixed cost equals that of about 100 events. Larger batches need more memory.
const DEFAULT_MIRROR_BATCH: usize = 500;

/// Each lane may hold a batch of decompressed bodies.
const DEFAULT_MAX_DECOMPRESSED_SIZE: usize = 16 << 20;

pub(super) const FILE_KEYS: [&str; 35] = [
    "consumer",
    "broker",
    "previous_broker",
    "source",
    "bindings",
    "database",
    "id",
    "type",
    "tombstone",
    "key",
    "ordered_keyless",
    "schema_registry",
    "max_decompressed_size",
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
    "renamed_from",
    "confirm_new_consumer",
    "start_at_new_messages",
    "ordered",
    "relay",
    "verify",
    "lease",
    "timeout",
    "secret",
    "headers",
    "on",
];

pub(super) fn config(name: &str, text: &str, database_option: Option<&str>) -> Result<Config, CommandError> {
    let file = File { name, text };
    let document = file.parse()?;
    let root = file.root(&document);
    let (
        [
            consumer,
            broker,
            previous_broker,
            source,
            bindings,
            database,
            id,
            event_type,
            tombstone,
            key,
            ordered_keyless,
            schema_registry,
            max_decompressed_size,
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
            renamed_from,
            confirm_new_consumer,
            start_at_new_messages,
            ordered,
            relay,
            verify,
            lease,
            timeout,
            secret,
            headers,
            on,
        ],
        mirror,
    ) = root.keys_with(FILE_KEYS, MIRROR_KEYS)?;
    let consumer = consumer.ok_or_else(|| root.missing("consumer", "\"inventory\""))?;
    let consumer = name_with(&consumer, ConsumerName::new)?;
    let source = source.ok_or_else(|| root.missing("source", "\"orders\""))?;
    let (sources, mirrors) = sources(&source, bindings.as_ref(), &mirror, &consumer)?;
    let has_statements = sources.len() > mirrors.len();
    let mut subscription =
        sources.first().cloned().ok_or_else(|| source.at.error("expected at least one queue or topic"))?;
    if let Some(entry) = &renamed_from {
        subscription = name_with(entry, |original| subscription.renamed_from(original))?;
    }
    subscription.is_confirmed_new = flag(confirm_new_consumer, false)?;
    if let Some(entry) =
        start_at_new_messages.as_ref().filter(|it| !mirrors.is_empty() && matches!(it.boolean(), Ok(true)))
    {
        return Err(entry.at.error("a mirror needs its source's history, or its copy lacks rows; remove it"));
    }
    subscription.starts_at_new_messages = flag(start_at_new_messages, false)?;
    subscription.retry = retry.as_ref().map(retry_policy).transpose()?.unwrap_or_default();
    if !has_statements {
        refuse_unused([&on, &id, &event_type, &tombstone, &key, &ordered_keyless].map(Option::as_ref))?;
        if let Some(entry) =
            blocking_keys.iter().chain(&blocking_dead_letters).find(|it| matches!(it.boolean(), Ok(false)))
        {
            return Err(entry.at.error("a mirror's later events always wait for a failed one; remove it"));
        }
        subscription.failures = FailureStorage::Database;
    }
    let tables = on.iter().map(Entry::entries).collect::<Result<Vec<_>, _>>()?.concat();
    let routes = super::routes::routes(&tables, syntax(database_option, database.as_ref()))?;
    let posting = posting(&tables, &[timeout, secret, headers], verify, lease)?;
    let is_ordered = flag(ordered, false)?;
    if posting.is_some() || is_ordered {
        subscription.failures = FailureStorage::Database;
    }
    let failures_at = failures.as_ref().map(|entry| entry.at.clone());
    if let Some(entry) = &failures {
        subscription.failures = entry.parse(parse_storage)?;
        let is_verified = posting.as_ref().is_some_and(|posting| posting.verifies);
        if subscription.has_failures_at_broker() && (is_ordered || is_verified) {
            let cause = if is_ordered { "`ordered`" } else { "verified delivery" };
            return Err(entry.at.error(format!("{cause} needs failures in the database; remove it")));
        }
    }
    if posting.is_some() && !mirrors.is_empty() {
        return Err(source
            .at
            .error("a file with `post` cannot have a mirror; give that its own file and consumer"));
    }
    if let Some(entry) = max_batch.as_ref().filter(|_| posting.is_some()) {
        return Err(entry
            .at
            .error("`post` sends each message separately; remove it, and set `lanes` for concurrency"));
    }
    let implied = [&blocking_keys, &blocking_dead_letters, &ordered_keyless];
    if let Some(entry) =
        implied.into_iter().flatten().find(|it| is_ordered && matches!(it.boolean(), Ok(false)))
    {
        return Err(entry.at.error("it contradicts ordered = true; remove one of the two"));
    }
    if !mirrors.is_empty() && subscription.has_failures_at_broker() {
        return Err(failures
            .unwrap_or(source)
            .at
            .error("a file with a mirror needs failures = \"database\"; set that"));
    }
    subscription.retry = with_blocking(&subscription, blocking_keys, blocking_dead_letters)?;
    if is_ordered {
        subscription = subscription.ordered();
    }
    let max_lanes = if posting.is_some() { MAX_POSTING_LANES } else { MAX_LANES };
    let lanes = lanes.map(|lanes| lanes.count(max_lanes).map(|count| (count, lanes.at))).transpose()?;
    let max_batch = max_batch.map(|batch| batch.count(MAX_BATCH)).transpose()?;
    let (max_batch, max_mirror_batch) = (max_batch.unwrap_or(1), max_batch.unwrap_or(DEFAULT_MIRROR_BATCH));
    let rate_limit = rate_limit.as_ref().map(rate).transpose()?;
    // With a rate limit, the library chooses a smaller one.
    let prefetch = |max_batch| {
        let lanes = lanes.as_ref().map(|(count, _)| *count);
        let prefetch = match posting {
            Some(_) => u16::try_from(lanes.unwrap_or(DEFAULT_LANES) * PREFETCH_PER_POSTING_LANE).ok(),
            None => Some(default_prefetch(lanes, max_batch)),
        };
        prefetch.filter(|_| rate_limit.is_none())
    };
    subscription.prefetch = prefetch(max_batch);
    if routes.is_empty() && has_statements {
        return Err(root.at.error(
            "missing key `on`; add a table such as [on.\"order.created\"], or [on.\"*\"] for any type; for change events, set mirror = \"TABLE\"",
        ));
    }
    let mapping = Mapping {
        id: id.as_ref().map(id_of).transpose()?.unwrap_or(Id::Library(IdSource::Native)),
        event_type: event_type.map(|entry| source_except(&entry, &[Part::Id, Part::Type], "")).transpose()?,
        tombstone: tombstone.as_ref().map(|entry| entry.text().map(str::to_owned)).transpose()?,
        key: key
            .iter()
            .flat_map(Entry::items)
            .map(|item| source_except(&item, &[], ", \"id\", \"type\""))
            .collect::<Result<_, _>>()?,
        routes,
        decoder: Decoder::new(
            max_decompressed_size.map_or(Ok(DEFAULT_MAX_DECOMPRESSED_SIZE), |size| size.count(i32::MAX))?,
        ),
        used: std::sync::OnceLock::new(),
    };
    if let Some(entry) = tombstone {
        mapping.check_tombstone().map_err(|error| entry.at.error(error))?;
    }
    let migrate = flag(migrate, true)?;
    subscription.migrates_broker = migrate;
    let with_common = |own: Subscription| {
        let mut all = subscription.clone();
        (all.source, all.bindings) = (own.source, own.bindings);
        if mirrors.contains_key(&all.source) {
            all.prefetch = prefetch(max_mirror_batch);
            all = all.ordered();
        }
        all
    };
    Ok(Config {
        broker: broker.map(url).transpose()?,
        previous_broker: previous_broker.map(url).transpose()?,
        failures_at,
        database: database.map(url).transpose()?,
        schema_registry: schema_registry.map(url).transpose()?,
        retention: retention.map(|age| retention_age(&age, &subscription)).transpose()?,
        subscriptions: sources.into_iter().map(with_common).collect(),
        // Without a key, more lanes could only be meant for the messages that have none.
        ordered_keyless: flag(ordered_keyless, lanes.is_none() || is_ordered || !mapping.key.is_empty())?,
        mirrors,
        mapping,
        lanes,
        max_batch,
        max_mirror_batch,
        circuit_breaker: flag(circuit_breaker, posting.is_some())?,
        posting,
        has_relay: flag(relay, false)?,
        rate_limit,
        declare: flag(declare, true)?,
        migrate,
    })
}

/// The syntax of the database that the option, else the file, else the environment names. Only a command that needs the URL
/// reports what is wrong with it.
fn syntax(option: Option<&str>, in_file: Option<&Entry<'_>>) -> Option<Syntax> {
    let url = match (option, in_file) {
        (None, Some(entry)) => {
            let template = entry.text().ok()?;
            expand_url(template).unwrap_or_else(|_| template.to_owned())
        }
        _ => DATABASE.given(option).ok()??.url,
    };
    Some(if DatabaseKind::of(&url).ok()? == DatabaseKind::MySql { Syntax::MySql } else { Syntax::Standard })
}

/// Parses a name after replacing its environment variables.
pub(super) fn name_with<T, E: Display>(
    entry: &Entry<'_>,
    parse: impl FnOnce(String) -> Result<T, E>,
) -> Result<T, CommandError> {
    parse(entry.parse(expand_name)?).map_err(|error| entry.at.error(error))
}

fn url(entry: Entry<'_>) -> Result<(super::SecretUrl, Location), CommandError> {
    Ok((entry.text()?.to_owned().into(), entry.at))
}

fn retry_policy(entry: &Entry<'_>) -> Result<RetryPolicy, CommandError> {
    let delays: Result<Vec<_>, _> = entry.items().iter().map(|delay| delay.parse(parse_duration)).collect();
    RetryPolicy::new(delays?).map_err(|error| entry.at.error(error))
}

/// A number per second, or a text such as `600/m` or `5/10s`.
fn rate(entry: &Entry<'_>) -> Result<(u32, Duration), CommandError> {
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

fn with_blocking(
    subscription: &Subscription,
    keys: Option<Entry<'_>>,
    dead_letters: Option<Entry<'_>>,
) -> Result<RetryPolicy, CommandError> {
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
        _ if keys == Some(false) => Ok(retry),
        _ => Ok(retry.blocking_keys()),
    }
}

fn retention_age(entry: &Entry<'_>, subscription: &Subscription) -> Result<Duration, CommandError> {
    let age = entry.parse(parse_duration)?;
    // Checked as the consumer will, here for the line number. The consumer logs the warnings.
    let check = || Retention::new(age).apply_to(&mut subscription.clone());
    let checked: Result<(), ConfigError> =
        tracing::subscriber::with_default(tracing::subscriber::NoSubscriber::new(), check);
    checked.map(|()| age).map_err(|error| entry.at.error(error))
}

/// A source for `id`, `type` or `key`, which is neither the whole body nor one of `refused`. `more` lists further choices.
fn source_except(entry: &Entry<'_>, refused: &[Part], more: &str) -> Result<Source, CommandError> {
    let is_allowed = |source: &Source| !source.is_whole(&Part::Body) && !refused.contains(&source.part);
    entry.parse(|text| match Source::parse(text) {
        Err(error) if text.starts_with('/') || text.contains(":/") => Err(error),
        parsed => parsed.ok().filter(is_allowed).ok_or_else(|| format!("expected {NOTATION}{more}")),
    })
}

fn id_of(entry: &Entry<'_>) -> Result<Id, CommandError> {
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
