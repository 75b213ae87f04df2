//! The defaults that would change what a recorded consumer's statements do.

use aftercommit::core::Fault;
use aftercommit::core::driver::Choice;
use aftercommit::sql::driver::{EventVersion, EventVersions};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::{ANY_TYPE, FIRST_VERSION, Versions};

use crate::dialect::Dialect;
use crate::{Mapping, Route};

/// See [`StatementStore::unstated_choices`](crate::StatementStore::unstated_choices).
pub(super) async fn unstated<S: Dialect + EventVersions>(
    store: &S,
    mapping: &Mapping,
) -> Result<Vec<Choice>, CommandError> {
    let mut choices: Vec<Choice> = mapping.routes.iter().filter_map(required_row).collect();
    if store.has_implied_time_zone() {
        choices.push(Choice {
            effect: "its statements would run in the server's time zone instead of UTC".to_owned(),
            keep: "timezone=UTC to the database's URL".to_owned(),
            accept: "add timezone=server".to_owned(),
        });
    }
    if mapping.routes.iter().all(|route| route.versions != Versions::Unstated) {
        return Ok(choices);
    }
    let events = match store.event_versions().await {
        Ok(events) => events,
        Err(error) if error.fault() == Fault::Unavailable => return Err(CommandError::new(error, None)),
        // An outbox that this user may not read shows nothing to be safe.
        Err(_) => Vec::new(),
    };
    choices.extend(mapping.routes.iter().filter_map(|route| first_version(route, &events)));
    Ok(choices)
}

fn table(route: &Route) -> String {
    format!("[on.{:?}]", route.event_types.first().map_or(ANY_TYPE, String::as_str))
}

fn required_row(route: &Route) -> Option<Choice> {
    let update = route.statements.iter().find(|statement| statement.requires_row_by_default())?;
    let table = table(route);
    // In the table, `true` would also apply to its other statements.
    let accept = if route.statements.len() == 1 {
        "add require_row = true"
    } else {
        "write each UPDATE in its list as { sql = \"UPDATE …\", require_row = true }"
    };
    Some(Choice {
        effect: format!(
            "a message would fail if the UPDATE at {}:{} matches no row",
            update.at.file, update.at.line
        ),
        keep: format!("require_row = false to {table}"),
        accept: accept.to_owned(),
    })
}

/// The outbox cannot show which types a table for [`ANY_TYPE`] receives.
fn first_version(route: &Route, events: &[EventVersion]) -> Option<Choice> {
    let own: Vec<&EventVersion> =
        events.iter().filter(|it| route.event_types.contains(&it.event_type)).collect();
    let are_all_first =
        own.iter().all(|it| it.version.as_deref().is_none_or(|version| version == FIRST_VERSION));
    let takes_any_type = route.event_types.iter().any(|name| name == ANY_TYPE);
    let is_shown_safe = !own.is_empty() && are_all_first && !takes_any_type;
    if route.versions != Versions::Unstated || is_shown_safe {
        return None;
    }
    let table = table(route);
    Some(Choice {
        effect: format!("{table} would dead-letter every schema version but 1"),
        keep: format!("version = \"*\" to {table}"),
        accept: "add version = 1".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Syntax;
    use crate::statement::parse_one;

    fn route(event_type: &str) -> Route {
        Route {
            event_types: vec![event_type.to_owned(), "late".to_owned()],
            versions: Versions::Unstated,
            parameters: Vec::new(),
            statements: vec![parse_one("UPDATE t SET a = 1", &[], Syntax::Standard)],
            is_posted: false,
        }
    }

    fn event(event_type: &str, version: Option<&str>) -> EventVersion {
        EventVersion { event_type: event_type.to_owned(), version: version.map(str::to_owned) }
    }

    #[test]
    fn version_is_a_choice_unless_the_outbox_has_only_the_first() {
        for (event_type, events, is_choice) in [
            ("paid", vec![], true),
            ("paid", vec![event("other", None)], true),
            ("paid", vec![event("paid", None), event("paid", Some("1")), event("other", Some("2"))], false),
            ("paid", vec![event("paid", None), event("late", Some("2"))], true),
            ("*", vec![event("late", None)], true),
        ] {
            assert_eq!(first_version(&route(event_type), &events).is_some(), is_choice, "{events:?}");
        }
    }

    #[test]
    fn required_row_is_a_choice_until_the_file_states_it() {
        let mut route = route("paid");
        assert_eq!(required_row(&route).unwrap().keep, "require_row = false to [on.\"paid\"]");
        route.statements[0].require_row = Some(true);
        assert_eq!(required_row(&route), None);
    }
}
