//! Reads the top-level keys of the config file, and refuses those that contradict each other.

use std::time::Duration;

use aftercommit::core::{ConsumerName, FailureStorage};
use aftercommit::{IdSource, KeyOrder, Subscription};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::source::Part;
use aftercommit_mapping::{Decoder, Id};
use aftercommit_statements::{Location, Mapping, Route};

use super::handler_id::handler_id;
use super::mirror::refuse_unused;
use super::order::with_order;
use super::post_keys::posting;
use super::posting::DEFAULT_LANES;
use super::recurring::{Context, recurring};
use super::relay::relay;
use super::root::Root;
use super::routes::{other_types, routes};
use super::sources::{Item, items, mirrors, refuse_repeats};
use super::table::{Entry, File, line_ends};
use super::topics::Topic;
use super::values::{id_of, name_with, rate, retention_age, schema, source_except, syntax};
use super::{Config, default_prefetch, parse_storage};

const MAX_LANES: i32 = 64;
/// A lane that posts holds no connection.
const MAX_POSTING_LANES: i32 = 1000;
/// The library's defaults in lease mode.
const PREFETCH_PER_POSTING_LANE: usize = 5;
const BATCHES_PER_POSTING_LANE: usize = 3;
const MAX_BATCH: i32 = 1000;

/// A transaction's fixed cost equals that of about 100 events. Larger batches need more memory.
const DEFAULT_MIRROR_BATCH: usize = 500;

/// Each lane may hold a batch of decompressed bodies.
const DEFAULT_MAX_DECOMPRESSED_SIZE: usize = 16 << 20;

pub(super) const FILE_KEYS: [&str; 48] = [
    "consumer",
    "broker",
    "previous_broker",
    "topics",
    "source",
    "bindings",
    "database",
    "schema",
    "id",
    "former_id",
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
    "prune",
    "circuit_breaker",
    "rate_limit",
    "lanes",
    "max_batch",
    "declare",
    "migrate",
    "renamed_from",
    "confirm_new_consumer",
    "distinct_from",
    "confirm_new_source",
    "allow_other_readers",
    "start_at_new_messages",
    "ordered",
    "unordered",
    "allow_unsafe_settings",
    "relay",
    "recurring",
    "verify",
    "lease",
    "timeout",
    "secret",
    "headers",
    "external",
    "batch_format",
    "other_types",
    "on",
];

/// The keys that only routes use.
const ROUTE_KEYS: [&str; 8] =
    ["on", "other_types", "id", "former_id", "type", "tombstone", "key", "ordered_keyless"];

pub(super) fn config(name: &str, text: &str, database_option: Option<&str>) -> Result<Config, CommandError> {
    let line_ends = line_ends(text);
    let file = File { name, text, line_ends: &line_ends };
    let document = file.parse()?;
    let root = Root::new(file.root(&document))?;
    let consumer = name_with(&root.required("consumer", "\"inventory\"")?, ConsumerName::new)?;
    let items = items(&root)?;
    let has_routes = items.iter().any(|item| item.mirror.is_none());
    if !has_routes {
        refuse_unused(&ROUTE_KEYS.map(|key| root.get(key)))?;
    }
    let tables = root.read("on", super::routes::tables)?.unwrap_or_default();
    let routes = routes(&tables, syntax(database_option, root.get("database").as_ref()))?;
    let posting = posting(&tables, &root)?;
    let mode = Mode {
        has_routes,
        has_mirrors: items.iter().any(|item| item.mirror.is_some()),
        posts: posting.is_some(),
        verifies: posting.as_ref().is_some_and(|posting| posting.verifies),
    };
    refuse_contradictions(&root, &items[0].at, mode)?;
    let mut common = common_subscription(&root, Subscription::new(consumer.as_str(), &items[0].name)?, mode)?;
    common.handler_id = handler_id(&tables);
    let limits = Limits::read(&root, mode)?;
    let mapping = mapping(&root, routes, mode)?;
    let relay = root.read("relay", relay)?;
    let prefix = relay.as_ref().and_then(|relay| relay.settings.topic_prefix.as_deref()).unwrap_or_default();
    let mut subscriptions = Vec::new();
    for item in &items {
        let mut subscription = item.subscription(common.clone(), prefix)?;
        if item.mirror.is_some() {
            // Compaction keeps each row's latest change, which is all that a copy needs.
            subscription = subscription.ordered().allow_unsafe_setting("compaction");
        }
        subscription.prefetch = limits.prefetch(mode, item.mirror.is_some());
        subscriptions.push(subscription);
    }
    refuse_repeats(&items, &subscriptions)?;
    // Without a key, more lanes could only be meant for the messages that have none.
    let orders_keyless =
        limits.lanes.is_none() || common.order() == KeyOrder::WithKeyless || !mapping.key.is_empty();
    let topics = topics(&items, &subscriptions);
    let context =
        Context { topics: &topics, subscriptions: &subscriptions, topic_prefix: prefix, mapping: &mapping };
    let recurring = root.read("recurring", |tables| recurring(tables, &context))?.unwrap_or_default();
    Ok(Config {
        file: name.to_owned(),
        broker: root.read("broker", Entry::template)?,
        previous_broker: root.read("previous_broker", Entry::template)?,
        database: root.read("database", Entry::template)?,
        schema: root.read("schema", schema)?,
        schema_registry: root.read("schema_registry", Entry::template)?,
        topics,
        is_resolved: false,
        mirrors: mirrors(&items, &subscriptions),
        subscriptions,
        failures_at: root.get("failures").map(|entry| entry.at),
        mapping,
        posting,
        relay,
        recurring,
        ordered_keyless: root.flag("ordered_keyless", orders_keyless)?,
        retention: root.read("retention", |entry| retention_age(entry, &common))?,
        prune: root.read("prune", Entry::boolean)?,
        circuit_breaker: root.read("circuit_breaker", Entry::boolean)?,
        rate_limit: limits.rate_limit,
        lanes: limits.lanes,
        max_batch: limits.max_batch,
        max_mirror_batch: limits.max_mirror_batch,
        declare: root.flag("declare", true)?,
        migrate: common.migrates_broker,
    })
}

/// The subscriptions are those of the items. That of a topic is bound to it.
fn topics(items: &[Item], subscriptions: &[Subscription]) -> Vec<Topic> {
    let topic = |(item, subscription): (&Item, &Subscription)| {
        let binding = subscription.bindings.first().filter(|_| item.is_topic)?;
        Some(Topic { name: binding.from.clone(), written: item.name.clone(), at: item.at.clone() })
    };
    items.iter().zip(subscriptions).filter_map(topic).collect()
}

/// What the file does with its messages, which decides its defaults.
#[derive(Clone, Copy)]
struct Mode {
    /// Whether a source is not mirrored.
    has_routes: bool,
    has_mirrors: bool,
    posts: bool,
    verifies: bool,
}

fn refuse_contradictions(root: &Root<'_>, source: &Location, mode: Mode) -> Result<(), CommandError> {
    if mode.has_mirrors {
        let reason = "a mirror needs its source's history, or its copy lacks rows; remove it";
        root.refuse(&["start_at_new_messages"], true, reason)?;
    }
    if !mode.has_routes {
        let reason = "a mirror's later events always wait for a failed one; remove it";
        root.refuse(&["blocking_keys", "blocking_dead_letters"], false, reason)?;
    }
    if root.get("retention").is_some() {
        root.refuse(&["prune"], false, "it contradicts `retention`; remove one of the two")?;
    }
    if mode.posts && mode.has_mirrors {
        let reason = "a file with `post` cannot have a mirror; give that its own file and consumer";
        return Err(source.error(reason));
    }
    if mode.posts
        && !mode.verifies
        && let Some(entry) = root.get("max_batch")
    {
        let reason = "only inbox records show what a batch has committed, so it contradicts `verify = false`; remove one of the two";
        return Err(entry.at.error(reason));
    }
    Ok(())
}

/// Adds the settings that all sources share to one source's subscription.
fn common_subscription(
    root: &Root<'_>,
    mut subscription: Subscription,
    mode: Mode,
) -> Result<Subscription, CommandError> {
    if let Some(entry) = root.get("renamed_from") {
        subscription = name_with(&entry, |original| subscription.renamed_from(original))?;
    }
    subscription.is_confirmed_new = root.flag("confirm_new_consumer", false)?;
    for name in root.get("distinct_from").map(|entry| entry.items()).unwrap_or_default() {
        subscription = subscription.distinct_from(name.text()?);
    }
    subscription.is_confirmed_source = root.flag("confirm_new_source", false)?;
    subscription.allows_other_readers = root.flag("allow_other_readers", false)?;
    subscription.starts_at_new_messages = root.flag("start_at_new_messages", false)?;
    subscription.migrates_broker = root.flag("migrate", true)?;
    for name in root.get("allow_unsafe_settings").map(|entry| entry.items()).unwrap_or_default() {
        subscription = subscription.allow_unsafe_setting(name.text()?);
    }
    if let Some(storage) = failure_storage(root, mode)? {
        subscription = subscription.with_failures(storage);
    }
    with_order(root, subscription)
}

fn failure_storage(root: &Root<'_>, mode: Mode) -> Result<Option<FailureStorage>, CommandError> {
    let Some(entry) = root.get("failures") else { return Ok(None) };
    let storage = entry.parse(parse_storage)?;
    let conflict = match mode {
        _ if storage == FailureStorage::Database => return Ok(Some(storage)),
        Mode { verifies: true, .. } => "verified delivery needs failures in the database; remove it",
        Mode { has_mirrors: true, .. } => "a file with a mirror needs failures in the database; remove it",
        _ => return Ok(Some(storage)),
    };
    Err(entry.at.error(conflict))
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
            let per_lane = PREFETCH_PER_POSTING_LANE.max(BATCHES_PER_POSTING_LANE * self.max_batch);
            return Some(u16::try_from(lanes.unwrap_or(DEFAULT_LANES) * per_lane).unwrap_or(u16::MAX));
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
        former_id: root.read("former_id", id_of)?,
        event_type: root.read("type", |entry| source_except(entry, &[Part::Id, Part::Type], ""))?,
        tombstone: root.read("tombstone", |entry| entry.text().map(str::to_owned))?,
        key: key.collect::<Result<_, _>>()?,
        other_types: root.read("other_types", |entry| other_types(entry, &routes))?,
        routes,
        decoder: Decoder::new(max_size.unwrap_or(DEFAULT_MAX_DECOMPRESSED_SIZE)),
        used: std::sync::OnceLock::new(),
    };
    if let Some(entry) = root.get("former_id")
        && mapping.former_id.as_ref() == Some(&mapping.id)
    {
        return Err(entry
            .at
            .error("it is the current id; write the value that `id` had before, or remove it"));
    }
    if let Some(entry) = root.get("tombstone") {
        mapping.check_tombstone().map_err(|error| entry.at.error(error))?;
    }
    Ok(mapping)
}
