//! The key `source`: the queues or topics, with their bindings and mirrors.

use std::collections::BTreeMap;

use aftercommit::Subscription;
use aftercommit::core::ConsumerName;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mirror::Mirror;

use super::mirror::{Keys, MIRROR_KEYS, mirror};
use super::parse_binding;
use super::table::Entry;
use super::values::name_with;

/// Each source is a name or a table. `common` and `common_mirror` are from the top of the file, for a single source.
pub(super) fn sources(
    entry: &Entry<'_>,
    common: Option<&Entry<'_>>,
    common_mirror: &Keys<'_>,
    consumer: &ConsumerName,
) -> Result<(Vec<Subscription>, BTreeMap<String, Mirror>), CommandError> {
    let items = entry.items();
    let mut all = Vec::<Subscription>::new();
    let mut mirrors = BTreeMap::<_, Mirror>::new();
    if let Some(common) = common.filter(|_| items.len() > 1) {
        return Err(common.at.error(
            "each source needs its own bindings; write source = [{ name = \"orders\", bindings = [\"EXCHANGE/KEY\"] }, …]",
        ));
    }
    for item in &items {
        let ([name, own], own_mirror) = if item.is_table() {
            item.keys_with(["name", "bindings"], MIRROR_KEYS)?
        } else {
            ([Some(item.clone()), None], Keys::default())
        };
        let name = name.ok_or_else(|| item.missing("name", "\"orders\""))?;
        let mut subscription = name_with(&name, |source| Subscription::new(consumer.as_str(), source))?;
        if all.iter().any(|other| other.source == subscription.source) {
            return Err(name.at.error(format!("{} is listed twice; remove one", subscription.source)));
        }
        for binding in own.iter().chain(common).flat_map(Entry::items) {
            subscription.bindings.push(name_with(&binding, |text| parse_binding(&text))?);
        }
        if let Some(common) = common_mirror[0].as_ref().filter(|_| items.len() > 1 || own_mirror[0].is_some())
        {
            return Err(common.at.error(
                "each source needs its own table; write source = [{ name = \"shop.public.orders\", mirror = \"orders\" }, …]",
            ));
        }
        if let Some(mirror) = mirror(&own_mirror)?.or(mirror(common_mirror)?) {
            if mirrors.values().any(|other| other.table == mirror.table) {
                return Err(name.at.error(format!(
                    "another source is mirrored to {}; give each its own table",
                    mirror.table
                )));
            }
            mirrors.insert(subscription.source.clone(), mirror);
        }
        all.push(subscription);
    }
    Ok((all, mirrors))
}
