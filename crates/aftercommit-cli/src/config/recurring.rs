//! The tables `[recurring.NAME]`.

use aftercommit::core::Destination;
use aftercommit::outbox::EventError;
use aftercommit::{Event, Message, Recurring, Subscription};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_statements::Mapping;
use serde_json::json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::environment::expand_name;
use super::table::Entry;
use super::topics::Topic;

const OWN_FILE: &str = "move this table and its route to a config file with its own consumer and topic, and without `id` and `key`";

/// What the rest of the file states.
pub(super) struct Context<'a> {
    pub(super) topics: &'a [Topic],
    pub(super) subscriptions: &'a [Subscription],
    pub(super) topic_prefix: &'a str,
    pub(super) mapping: &'a Mapping,
}

/// What the occurrences of one table have in common.
struct Template {
    name: String,
    event_type: String,
    topic: String,
}

impl Template {
    fn event(&self, at: OffsetDateTime) -> Result<Event, EventError> {
        let body = json!({ "name": self.name, "at": at.format(&Rfc3339).ok() });
        // The relay replaces the id.
        let message = Message::new(body.to_string())
            .with_type(&self.event_type)
            .with_id(at.unix_timestamp().to_string());
        Event::new(self.destination(), message)
    }

    fn destination(&self) -> Destination {
        Destination::new(&self.topic).with_routing_key(&self.event_type)
    }
}

pub(super) fn recurring(tables: &Entry<'_>, context: &Context<'_>) -> Result<Vec<Recurring>, CommandError> {
    tables.entries()?.iter().map(|table| read(table, context)).collect()
}

fn read(table: &Entry<'_>, context: &Context<'_>) -> Result<Recurring, CommandError> {
    let [cron, zone, topic, event_type, missed] = table.keys(["cron", "zone", "topic", "type", "missed"])?;
    let cron = cron.ok_or_else(|| table.missing("cron", "\"0 3 * * *\""))?.text()?;
    let zone = zone.ok_or_else(|| table.missing("zone", "\"UTC\""))?.text()?;
    let topic = match (topic, context.topics) {
        (Some(entry), _) => entry.parse(expand_name)?,
        (None, [only]) => only.written.clone(),
        (None, _) => return Err(table.missing("topic", "\"jobs\"")),
    };
    let event_type = event_type.map_or(Ok(table.name), |entry| entry.text())?.to_owned();
    let appends_all_missed = missed.map_or(Ok(false), |entry| entry.parse(is_all))?;
    let template = Template { name: table.name.to_owned(), event_type, topic };
    check_handled(&template, context).map_err(|reason| table.at.error(reason))?;
    let recurring = Recurring::with_event(table.name, cron, zone, move |at| template.event(at));
    let recurring = recurring.map_err(|error| table.at.error(error))?;
    Ok(if appends_all_missed { recurring.all_missed() } else { recurring })
}

fn is_all(missed: &str) -> Result<bool, &'static str> {
    match missed {
        "all" => Ok(true),
        "latest" => Ok(false),
        _ => Err("expected \"latest\" or \"all\""),
    }
}

/// Refuses occurrences that this file would receive and then dead-letter, drop as duplicates, or block behind a failed one.
fn check_handled(template: &Template, context: &Context<'_>) -> Result<(), String> {
    let destination = template.destination().with_topic_prefix(context.topic_prefix);
    if !context.subscriptions.iter().any(|subscription| subscription.receives(&destination)) {
        return Ok(());
    }
    let sample = |at| {
        let mut message = template.event(at).map_err(|error| error.to_string())?.message().clone();
        message.key.clone_from(&message.id);
        message.aggregate_id = message.resolved_id().map(|id| id.to_string());
        message.occurred_at = Some(at);
        message.origin.position.clone_from(&message.aggregate_id);
        Ok::<_, String>(context.mapping.read(&message))
    };
    let first = sample(OffsetDateTime::UNIX_EPOCH)?;
    let second = sample(OffsetDateTime::now_utc())?;
    let route =
        first.route.map_err(|error| format!("this file would receive its occurrences, but {error}"))?;
    if context.mapping.routes[route].is_skipped() {
        return Ok(());
    }
    if let Some(error) = first.id.as_ref().err().or(first.values.as_ref().err()) {
        return Err(format!(
            "this file cannot read its occurrences, whose bodies have `name` and `at`: {error}; {OWN_FILE}"
        ));
    }
    let has_same_id = first.id == second.id && first.id != Ok(None);
    let has_same_key = first.key == second.key && first.key.is_some();
    if has_same_id || has_same_key {
        return Err(format!(
            "this file would give all its occurrences one id or key, so one could stop the later ones; {OWN_FILE}"
        ));
    }
    Ok(())
}
