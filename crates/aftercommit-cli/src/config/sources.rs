//! The keys `topics` and `source`: what the consumer reads, with its bindings and mirrors.

use std::collections::BTreeMap;

use aftercommit::Subscription;
use aftercommit::core::Binding;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mirror::Mirror;
use aftercommit_statements::Location;

use super::mirror::{Keys, MIRROR_KEYS, mirror};
use super::parse_binding;
use super::root::Root;
use super::table::Entry;
use super::values::name_with;

/// An item of `topics` or `source`.
pub(super) struct Item {
    /// The topic or source, as the file has it.
    pub(super) name: String,
    pub(super) at: Location,
    pub(super) is_topic: bool,
    bindings: Vec<Binding>,
    pub(super) mirror: Option<Mirror>,
}

impl Item {
    /// Gives a subscription with the file's settings this item's source, as on a broker that routes messages.
    pub(super) fn subscription(
        &self,
        mut common: Subscription,
        prefix: &str,
    ) -> Result<Subscription, CommandError> {
        if !self.is_topic {
            common.source.clone_from(&self.name);
            common.bindings.clone_from(&self.bindings);
            return Ok(common);
        }
        // After a rename, `consumer` is the original name, which the queue keeps.
        let topic = Subscription::topic(common.consumer.as_str(), &self.name)?;
        common.source = topic.source;
        common.bindings = topic.bindings;
        Ok(common.with_topic_prefix(prefix))
    }
}

/// Returns the topics and then the sources, of which there is at least one.
pub(super) fn items(root: &Root<'_>) -> Result<Vec<Item>, CommandError> {
    let topics = listed(root.get("topics"), "expected at least one topic")?;
    let sources = listed(root.get("source"), "expected at least one queue or topic")?;
    let bindings = root.get("bindings");
    if topics.is_empty() && sources.is_empty() {
        return Err(root.table.missing("topics", "\"orders\""));
    }
    check_bindings(bindings.as_ref(), sources.len())?;
    let mut items = Vec::new();
    for entry in &topics {
        items.push(topic(entry)?);
    }
    for entry in &sources {
        items.push(source(entry, bindings.as_ref())?);
    }
    add_top_level_mirror(root, &mut items)?;
    refuse_shared_tables(&items)?;
    Ok(items)
}

/// Returns the mirrors by source. The subscriptions are those of the items.
pub(super) fn mirrors(items: &[Item], subscriptions: &[Subscription]) -> BTreeMap<String, Mirror> {
    let pairs = items.iter().zip(subscriptions);
    pairs.filter_map(|(item, it)| Some((it.source.clone(), item.mirror.clone()?))).collect()
}

/// Refuses items with the same source. The subscriptions are those of the items.
pub(super) fn refuse_repeats(items: &[Item], subscriptions: &[Subscription]) -> Result<(), CommandError> {
    for (index, (item, Subscription { source, .. })) in items.iter().zip(subscriptions).enumerate() {
        let Some(earlier) = subscriptions[..index].iter().position(|it| it.source == *source) else {
            continue;
        };
        let earlier = &items[earlier];
        return Err(item.at.error(if earlier.is_topic == item.is_topic {
            format!("{} is listed twice; remove one", item.name)
        } else {
            format!("{source} is already read for the topic {}; remove it", earlier.name)
        }));
    }
    Ok(())
}

fn listed<'a>(entry: Option<Entry<'a>>, if_empty: &str) -> Result<Vec<Entry<'a>>, CommandError> {
    let Some(entry) = entry else { return Ok(Vec::new()) };
    let items = entry.items();
    if items.is_empty() { Err(entry.at.error(if_empty)) } else { Ok(items) }
}

/// The top-level `bindings` belong to the only item of `source`.
fn check_bindings(bindings: Option<&Entry<'_>>, sources: usize) -> Result<(), CommandError> {
    match (bindings, sources) {
        (None, _) | (_, 1) => Ok(()),
        (Some(entry), 0) => {
            Err(entry.at.error("only `source` uses it, because a topic delivers all its messages; remove it"))
        }
        (Some(entry), _) => Err(entry.at.error(
            "each source needs its own bindings; write source = [{ name = \"orders\", bindings = [\"EXCHANGE/KEY\"] }, …]",
        )),
    }
}

fn topic(entry: &Entry<'_>) -> Result<Item, CommandError> {
    let ([name], mirror_keys) = if entry.is_table() {
        entry.keys_with(["name"], MIRROR_KEYS)?
    } else {
        ([Some(entry.clone())], Keys::default())
    };
    Ok(Item { is_topic: true, ..named(entry, name, &mirror_keys)? })
}

fn source(entry: &Entry<'_>, top_level_bindings: Option<&Entry<'_>>) -> Result<Item, CommandError> {
    let ([name, own_bindings], mirror_keys) = if entry.is_table() {
        entry.keys_with(["name", "bindings"], MIRROR_KEYS)?
    } else {
        ([Some(entry.clone()), None], Keys::default())
    };
    let mut item = named(entry, name, &mirror_keys)?;
    for binding in own_bindings.iter().chain(top_level_bindings).flat_map(Entry::items) {
        item.bindings.push(name_with(&binding, |text| parse_binding(&text))?);
    }
    Ok(item)
}

fn named(entry: &Entry<'_>, name: Option<Entry<'_>>, mirror_keys: &Keys<'_>) -> Result<Item, CommandError> {
    let name = name.ok_or_else(|| entry.missing("name", "\"orders\""))?;
    let not_empty = |text: String| if text.is_empty() { Err("the name must not be empty") } else { Ok(text) };
    Ok(Item {
        name: name_with(&name, not_empty)?,
        at: name.at,
        is_topic: false,
        bindings: Vec::new(),
        mirror: mirror(mirror_keys)?,
    })
}

fn add_top_level_mirror(root: &Root<'_>, items: &mut [Item]) -> Result<(), CommandError> {
    let Some(mirror) = mirror(&MIRROR_KEYS.map(|key| root.get(key)))? else { return Ok(()) };
    match items {
        [only] if only.mirror.is_none() => {
            only.mirror = Some(mirror);
            Ok(())
        }
        _ => {
            let key = if items.iter().any(|item| item.is_topic) { "topics" } else { "source" };
            Err(root.required("mirror", "\"orders\"")?.at.error(format!(
                "each source needs its own table; write {key} = [{{ name = \"shop.public.orders\", mirror = \"orders\" }}, …]"
            )))
        }
    }
}

fn refuse_shared_tables(items: &[Item]) -> Result<(), CommandError> {
    for (index, item) in items.iter().enumerate() {
        let Some(Mirror { table, .. }) = &item.mirror else { continue };
        if items[..index].iter().flat_map(|earlier| &earlier.mirror).any(|other| other.table == *table) {
            return Err(item
                .at
                .error(format!("another source is mirrored to {table}; give each its own table")));
        }
    }
    Ok(())
}
