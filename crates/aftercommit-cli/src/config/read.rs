//! Reads the top-level keys of the config file, and refuses those that contradict each other.

use std::time::Duration;

use aftercommit::core::{ConsumerName, FailureStorage};
use aftercommit::{IdSource, RetryPolicy, Subscription};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::source::Part;
use aftercommit_mapping::{Decoder, Id};
use aftercommit_statements::{Location, Mapping, Route};

use super::mirror::{MIRROR_KEYS, refuse_unused};
use super::post_keys::{ENDPOINT_KEYS, posting};
use super::posting::DEFAULT_LANES;
use super::relay::relay;
use super::routes::routes;
use super::sources::sources;
use super::table::{Entry, File, flag};
use super::values::{id_of, name_with, rate, retention_age, retry_policy, schema, source_except, syntax};
use super::{Config, default_prefetch, parse_storage};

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

pub(super) const FILE_KEYS: [&str; 36] = [
    "consumer",
    "broker",
    "previous_broker",
    "source",
    "bindings",
    "database",
    "schema",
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

/// The keys that only routes use.
const ROUTE_KEYS: [&str; 6] = ["on", "id", "type", "tombstone", "key", "ordered_keyless"];

pub(super) fn config(name: &str, text: &str, database_option: Option<&str>) -> Result<Config, CommandError> {
    let file = File { name, text };
    let document = file.parse()?;
    let root = Root::new(file.root(&document))?;
    let consumer = name_with(&root.required("consumer", "\"inventory\"")?, ConsumerName::new)?;
    let source = root.required("source", "\"orders\"")?;
    let mirror_keys = MIRROR_KEYS.map(|key| root.get(key));
    let (sources, mirrors) = sources(&source, root.get("bindings").as_ref(), &mirror_keys, &consumer)?;
    let first = sources.first().ok_or_else(|| source.at.error("expected at least one queue or topic"))?;
    let has_routes = sources.len() > mirrors.len();
    if !has_routes {
        refuse_unused(&ROUTE_KEYS.map(|key| root.get(key)))?;
    }
    let tables = root.read("on", Entry::entries)?.unwrap_or_default();
    let routes = routes(&tables, syntax(database_option, root.get("database").as_ref()))?;
    let endpoint_keys = ENDPOINT_KEYS.map(|key| root.get(key));
    let posting = posting(&tables, &endpoint_keys, root.get("verify"), root.get("lease"))?;
    let mode = Mode {
        has_routes,
        has_mirrors: !mirrors.is_empty(),
        posts: posting.is_some(),
        verifies: posting.as_ref().is_some_and(|posting| posting.verifies),
        is_ordered: root.flag("ordered", false)?,
    };
    refuse_contradictions(&root, &source, mode)?;
    let common = common_subscription(&root, &source, first.clone(), mode)?;
    let limits = Limits::read(&root, mode)?;
    let mapping = mapping(&root, routes, mode)?;
    let subscriptions = sources.into_iter().map(|own| {
        let is_mirrored = mirrors.contains_key(&own.source);
        let mut subscription = if is_mirrored { common.clone().ordered() } else { common.clone() };
        subscription.source = own.source;
        subscription.bindings = own.bindings;
        subscription.prefetch = limits.prefetch(mode, is_mirrored);
        subscription
    });
    // Without a key, more lanes could only be meant for the messages that have none.
    let orders_keyless = limits.lanes.is_none() || mode.is_ordered || !mapping.key.is_empty();
    let relay = root.read("relay", relay)?;
    Ok(Config {
        file: name.to_owned(),
        broker: root.read("broker", Entry::template)?,
        previous_broker: root.read("previous_broker", Entry::template)?,
        database: root.read("database", Entry::template)?,
        schema: root.read("schema", schema)?,
        schema_registry: root.read("schema_registry", Entry::template)?,
        subscriptions: subscriptions.collect(),
        failures_at: root.get("failures").map(|entry| entry.at),
        mirrors,
        mapping,
        posting,
        relay,
        ordered_keyless: root.flag("ordered_keyless", orders_keyless)?,
        retention: root.read("retention", |entry| retention_age(entry, &common))?,
        circuit_breaker: root.flag("circuit_breaker", mode.posts)?,
        rate_limit: limits.rate_limit,
        lanes: limits.lanes,
        max_batch: limits.max_batch,
        max_mirror_batch: limits.max_mirror_batch,
        declare: root.flag("declare", true)?,
        migrate: common.migrates_broker,
    })
}

/// The top-level table, whose keys are all known.
struct Root<'a> {
    table: Entry<'a>,
    entries: Vec<Entry<'a>>,
}

impl<'a> Root<'a> {
    fn new(table: Entry<'a>) -> Result<Self, CommandError> {
        table.keys_with(FILE_KEYS, MIRROR_KEYS)?;
        Ok(Self { entries: table.entries()?, table })
    }

    fn get(&self, key: &str) -> Option<Entry<'a>> {
        self.entries.iter().find(|entry| entry.name == key).cloned()
    }

    fn required(&self, key: &str, example: &str) -> Result<Entry<'a>, CommandError> {
        self.get(key).ok_or_else(|| self.table.missing(key, example))
    }

    fn read<T>(
        &self,
        key: &str,
        parse: impl FnOnce(&Entry<'a>) -> Result<T, CommandError>,
    ) -> Result<Option<T>, CommandError> {
        self.get(key).as_ref().map(parse).transpose()
    }

    fn flag(&self, key: &str, default: bool) -> Result<bool, CommandError> {
        flag(self.get(key), default)
    }

    /// Fails at the first of these keys that the file sets to `value`.
    fn refuse(&self, keys: &[&str], value: bool, reason: &str) -> Result<(), CommandError> {
        for entry in keys.iter().filter_map(|key| self.get(key)) {
            if entry.boolean()? == value {
                return Err(entry.at.error(reason));
            }
        }
        Ok(())
    }
}

/// What the file does with its messages, which decides its defaults.
#[derive(Clone, Copy)]
struct Mode {
    /// Whether a source is not mirrored.
    has_routes: bool,
    has_mirrors: bool,
    posts: bool,
    verifies: bool,
    is_ordered: bool,
}

fn refuse_contradictions(root: &Root<'_>, source: &Entry<'_>, mode: Mode) -> Result<(), CommandError> {
    if mode.has_mirrors {
        let reason = "a mirror needs its source's history, or its copy lacks rows; remove it";
        root.refuse(&["start_at_new_messages"], true, reason)?;
    }
    if !mode.has_routes {
        let reason = "a mirror's later events always wait for a failed one; remove it";
        root.refuse(&["blocking_keys", "blocking_dead_letters"], false, reason)?;
    }
    if mode.is_ordered {
        let implied = ["blocking_keys", "blocking_dead_letters", "ordered_keyless"];
        root.refuse(&implied, false, "it contradicts ordered = true; remove one of the two")?;
    }
    if mode.posts && mode.has_mirrors {
        let reason = "a file with `post` cannot have a mirror; give that its own file and consumer";
        return Err(source.at.error(reason));
    }
    if mode.posts
        && let Some(entry) = root.get("max_batch")
    {
        let reason = "`post` sends each message separately; remove it, and set `lanes` for concurrency";
        return Err(entry.at.error(reason));
    }
    Ok(())
}

/// Adds the settings that all sources share to one source's subscription.
fn common_subscription(
    root: &Root<'_>,
    source: &Entry<'_>,
    mut subscription: Subscription,
    mode: Mode,
) -> Result<Subscription, CommandError> {
    if let Some(entry) = root.get("renamed_from") {
        subscription = name_with(&entry, |original| subscription.renamed_from(original))?;
    }
    subscription.is_confirmed_new = root.flag("confirm_new_consumer", false)?;
    subscription.starts_at_new_messages = root.flag("start_at_new_messages", false)?;
    subscription.migrates_broker = root.flag("migrate", true)?;
    subscription.failures = failure_storage(root, source, mode)?;
    subscription.retry = retry(root, subscription.failures)?;
    Ok(if mode.is_ordered { subscription.ordered() } else { subscription })
}

fn failure_storage(root: &Root<'_>, source: &Entry<'_>, mode: Mode) -> Result<FailureStorage, CommandError> {
    let defaults_to_database = !mode.has_routes || mode.posts || mode.is_ordered;
    let default = if defaults_to_database { FailureStorage::Database } else { FailureStorage::Broker };
    let storage = root.read("failures", |entry| entry.parse(parse_storage))?.unwrap_or(default);
    let conflict = match mode {
        _ if storage == FailureStorage::Database => return Ok(storage),
        Mode { is_ordered: true, .. } => "`ordered` needs failures in the database; remove it",
        Mode { verifies: true, .. } => "verified delivery needs failures in the database; remove it",
        Mode { has_mirrors: true, .. } => "a file with a mirror needs failures = \"database\"; set that",
        _ => return Ok(storage),
    };
    Err(root.get("failures").as_ref().unwrap_or(source).at.error(conflict))
}

fn retry(root: &Root<'_>, failures: FailureStorage) -> Result<RetryPolicy, CommandError> {
    let policy = root.read("retry", retry_policy)?.unwrap_or_default();
    if failures == FailureStorage::Broker {
        let reason = "only a dead letter in the database can block its key; set failures = \"database\"";
        root.refuse(&["blocking_dead_letters"], true, reason)?;
    }
    if !root.flag("blocking_keys", true)? {
        let reason = "it contradicts blocking_keys = false; remove one of the two";
        root.refuse(&["blocking_dead_letters"], true, reason)?;
        return Ok(policy);
    }
    let dead_letters_block = root.flag("blocking_dead_letters", false)?;
    Ok(if dead_letters_block { policy.blocking_dead_letters() } else { policy.blocking_keys() })
}

struct Limits {
    lanes: Option<(usize, Location)>,
    max_batch: usize,
    max_mirror_batch: usize,
    rate_limit: Option<(u32, Duration)>,
}

impl Limits {
    fn read(root: &Root<'_>, mode: Mode) -> Result<Self, CommandError> {
        let max_lanes = if mode.posts { MAX_POSTING_LANES } else { MAX_LANES };
        let lanes = root.read("lanes", |entry| Ok((entry.count(max_lanes)?, entry.at.clone())))?;
        let max_batch = root.read("max_batch", |entry| entry.count(MAX_BATCH))?;
        Ok(Self {
            lanes,
            max_batch: max_batch.unwrap_or(1),
            max_mirror_batch: max_batch.unwrap_or(DEFAULT_MIRROR_BATCH),
            rate_limit: root.read("rate_limit", rate)?,
        })
    }

    fn prefetch(&self, mode: Mode, is_mirrored: bool) -> Option<u16> {
        // With a rate limit, the library chooses a smaller one.
        if self.rate_limit.is_some() {
            return None;
        }
        let lanes = self.lanes.as_ref().map(|(count, _)| *count);
        if mode.posts {
            return u16::try_from(lanes.unwrap_or(DEFAULT_LANES) * PREFETCH_PER_POSTING_LANE).ok();
        }
        Some(default_prefetch(lanes, if is_mirrored { self.max_mirror_batch } else { self.max_batch }))
    }
}

fn mapping(root: &Root<'_>, routes: Vec<Route>, mode: Mode) -> Result<Mapping, CommandError> {
    if routes.is_empty() && mode.has_routes {
        return Err(root.table.at.error(
            "missing key `on`; add a table such as [on.\"order.created\"], or [on.\"*\"] for any type; for \
             change events, set mirror = \"TABLE\"",
        ));
    }
    let key_parts = root.get("key").map(|entry| entry.items()).unwrap_or_default();
    let key = key_parts.iter().map(|part| source_except(part, &[], ", \"id\", \"type\""));
    let max_size = root.read("max_decompressed_size", |entry| entry.count(i32::MAX))?;
    let mapping = Mapping {
        id: root.read("id", id_of)?.unwrap_or(Id::Library(IdSource::Native)),
        event_type: root.read("type", |entry| source_except(entry, &[Part::Id, Part::Type], ""))?,
        tombstone: root.read("tombstone", |entry| entry.text().map(str::to_owned))?,
        key: key.collect::<Result<_, _>>()?,
        routes,
        decoder: Decoder::new(max_size.unwrap_or(DEFAULT_MAX_DECOMPRESSED_SIZE)),
        used: std::sync::OnceLock::new(),
    };
    if let Some(entry) = root.get("tombstone") {
        mapping.check_tombstone().map_err(|error| entry.at.error(error))?;
    }
    Ok(mapping)
}
