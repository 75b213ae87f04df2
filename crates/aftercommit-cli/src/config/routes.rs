//! The tables under `on`: each event type's statements and parameters, or its endpoint.

use std::collections::HashMap;

use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::parameter::{Encoding, MAX_SCALE, Parameter, TYPES};
use aftercommit_mapping::source::Source;
use aftercommit_mapping::{ANY_TYPE, Versions};
use aftercommit_statements::{Route, Statement, Syntax, Update, derive_event_ids};

use super::post_keys::{ENDPOINT_KEYS, refuse_stray};
use super::read::FILE_KEYS;
use super::table::{Entry, flag};

/// The value of `version` that stands for all of them.
const ANY_VERSION: &str = "*";

/// The tables under `on`. With `[[on.NAME]]`, an event type has several.
pub(super) fn tables<'a>(on: &Entry<'a>) -> Result<Vec<Entry<'a>>, CommandError> {
    let mut tables = Vec::new();
    for entry in on.entries()? {
        let items = entry.items();
        if items.is_empty() {
            return Err(entry.at.error("expected a table; to skip these messages, give it sql = []"));
        }
        tables.extend(items);
    }
    Ok(tables)
}

/// Without a database, as in `publish`, the statements are not run and may have any syntax.
pub(super) fn routes(entries: &[Entry<'_>], syntax: Option<Syntax>) -> Result<Vec<Route>, CommandError> {
    let Some(syntax) = syntax else {
        let standard = routes(entries, Some(Syntax::Standard));
        return standard.or_else(|error| routes(entries, Some(Syntax::MySql)).or(Err(error)));
    };
    let mut routes: Vec<Route> = Vec::new();
    // The indexes of each event type's routes.
    let mut of_type: HashMap<String, Vec<usize>> = HashMap::new();
    let mut has_posts = false;
    let mut has_statements = false;
    for entry in entries {
        let route = route(entry, syntax)?;
        let is_taken = |name: &&String| {
            of_type
                .get(*name)
                .into_iter()
                .flatten()
                .any(|other| routes[*other].versions.overlaps(&route.versions))
        };
        if let Some(name) = route.event_types.iter().find(is_taken) {
            return Err(entry.at.error(format!(
                "the event type {name:?} has two tables; remove it from one, or give each its own `version`"
            )));
        }
        has_posts |= route.is_posted;
        has_statements |= !route.statements.is_empty();
        if has_posts && has_statements {
            return Err(entry.at.error(
                "a consumer either posts or runs statements; give each kind its own file and consumer",
            ));
        }
        for name in &route.event_types {
            of_type.entry(name.clone()).or_default().push(routes.len());
        }
        routes.push(route);
    }
    Ok(routes)
}

/// The event types to which the table for all others is limited.
pub(super) fn other_types(entry: &Entry<'_>, routes: &[Route]) -> Result<Vec<String>, CommandError> {
    let has_table = routes.iter().flat_map(|route| &route.event_types).any(|name| name == ANY_TYPE);
    if !has_table {
        return Err(entry
            .at
            .error("it limits the table [on.\"*\"], which is missing; add that, or remove this key"));
    }
    entry.items().iter().map(|item| item.parse(event_type)).collect()
}

fn event_type(name: &str) -> Result<String, &'static str> {
    if name != ANY_TYPE && name.contains('*') {
        return Err("event types are not patterns; write a table for each, or [on.\"*\"] for all others");
    }
    Ok(name.to_owned())
}

fn route(entry: &Entry<'_>, syntax: Syntax) -> Result<Route, CommandError> {
    // TOML reads [on.order.created] as a table within a table.
    let is_nested = |inner: &&Entry<'_>| {
        !["params", "sql", "headers"].contains(&inner.name)
            && inner.entries().is_ok_and(|keys| keys.iter().any(|key| ["sql", "post"].contains(&key.name)))
    };
    if let Some(inner) = entry.entries()?.iter().find(is_nested) {
        let quoted = format!("[on.\"{}.{}\"]", entry.name, inner.name);
        return Err(inner.at.error(format!("an event type with a dot needs quotes: {quoted}")));
    }
    let mut event_types = vec![event_type(entry.name).map_err(|what| entry.at.error(what))?];
    let is_file_key =
        |inner: &&Entry<'_>| FILE_KEYS.contains(&inner.name) && !ENDPOINT_KEYS.contains(&inner.name);
    if let Some(inner) = entry.entries()?.iter().find(is_file_key) {
        return Err(inner.at.error("it applies to the whole file; move it above the first table"));
    }
    let ([sql, params, also, require_row, post, version], of_endpoint) =
        entry.keys_with(["sql", "params", "also", "require_row", "post", "version"], ENDPOINT_KEYS)?;
    for other in also.iter().flat_map(Entry::items) {
        event_types.push(other.parse(event_type)?);
    }
    let versions = version.as_ref().map(versions).transpose()?;
    if post.is_some() {
        if let Some(entry) = sql.or(params).or(require_row) {
            return Err(entry
                .at
                .error("it cannot be beside `post`, which sends the whole message; remove one of the two"));
        }
        // The application gets the version in a header.
        let versions = versions.unwrap_or(Versions::Any);
        return Ok(Route {
            event_types,
            versions,
            parameters: Vec::new(),
            statements: Vec::new(),
            is_posted: true,
        });
    }
    let sql = sql.ok_or_else(|| {
        entry.missing(
            "sql",
            "\"UPDATE …\", or sql = [] to skip these messages, or post = \"URL\" to send them",
        )
    })?;
    refuse_stray(&of_endpoint)?;
    let declared = params.iter().map(Entry::entries).collect::<Result<Vec<_>, _>>()?.concat();
    let parameters = declared.iter().map(parameter).collect::<Result<Vec<_>, _>>()?;
    let names: Vec<_> = declared.iter().map(|entry| entry.name).collect();
    let require_row = require_row.as_ref().map(Entry::boolean).transpose()?;
    let statements = sql.items().into_iter().map(|item| statements(item, &names, require_row, syntax));
    let mut statements = statements.collect::<Result<Vec<_>, _>>()?.concat();
    derive_event_ids(&mut statements, &names, syntax)?;
    let is_used = |index: usize| statements.iter().any(|statement| statement.parameters.contains(&index));
    if let Some((_, unused)) = declared.iter().enumerate().find(|(index, _)| !is_used(*index)) {
        return Err(unused
            .at
            .error(format!("no statement uses :{}; correct the name or remove it", unused.name)));
    }
    let implied = if statements.is_empty() { Versions::Any } else { Versions::implied_by(&parameters) };
    Ok(Route { event_types, versions: versions.unwrap_or(implied), parameters, statements, is_posted: false })
}

/// A version is a number, or a string for a producer that writes `1.0` or `v2`.
fn versions(entry: &Entry<'_>) -> Result<Versions, CommandError> {
    let mut names = Vec::new();
    for item in entry.items() {
        names.push(if item.is_integer() {
            item.integer(0..=i32::MAX)?.to_string()
        } else {
            item.text()?.to_owned()
        });
    }
    if names.is_empty() {
        return Err(entry.at.error("expected at least one version, or \"*\" for all"));
    }
    Ok(if names.iter().any(|name| name == ANY_VERSION) { Versions::Any } else { Versions::Named(names) })
}

/// An item of `sql` is a string, or a table that has its own `require_row`.
fn statements(
    item: Entry<'_>,
    names: &[&str],
    require_row: Option<bool>,
    syntax: Syntax,
) -> Result<Vec<Statement>, CommandError> {
    let (sql, require_row) = if item.is_table() {
        let [sql, own] = item.keys(["sql", "require_row"])?;
        let own = own.as_ref().map(Entry::boolean).transpose()?;
        (sql.ok_or_else(|| item.missing("sql", "\"UPDATE …\""))?, own.or(require_row))
    } else {
        (item, require_row)
    };
    let mut statements = aftercommit_statements::parse(sql.text()?, names, &sql.start_of_text(), syntax)?;
    for statement in &mut statements {
        if require_row == Some(true) && statement.is_call() {
            return Err(statement
                .at
                .error("CALL reports no rows; remove require_row, or raise an error in the procedure"));
        }
        if require_row.is_none() && statement.update == Update::InWith {
            return Err(statement.at.error(
                "the database does not report whether an UPDATE in a WITH clause matches a row; add require_row = true if the \
                 whole statement must affect or return a row, and otherwise require_row = false",
            ));
        }
        statement.require_row = require_row;
    }
    Ok(statements)
}

fn parameter(entry: &Entry<'_>) -> Result<Parameter, CommandError> {
    let needs_type = || {
        let (name, types) = (entry.name, TYPES.map(|(name, ..)| name).join(", "));
        entry.at.error(format!(
            "a parameter needs exactly one type, as in {name}.text = \"/{name}\"; the types are {types}"
        ))
    };
    if !entry.is_table() {
        return Err(needs_type());
    }
    let mut keys = ["optional"; TYPES.len() + 4];
    keys[..TYPES.len()].copy_from_slice(&TYPES.map(|(name, ..)| name));
    keys[TYPES.len()..].copy_from_slice(&["scale", "optional", "utc", "guessed"]);
    let [typed @ .., scale, optional, utc, guessed] = entry.keys(keys)?;
    let mut typed = TYPES.into_iter().zip(typed).filter_map(|(of, source)| Some((of, source?)));
    let (Some(((_, kind, mut encoding), source)), None) = (typed.next(), typed.next()) else {
        return Err(needs_type());
    };
    match (&mut encoding, scale) {
        (Some(Encoding::ConnectDecimal { scale }), Some(entry)) => {
            *scale = Some(entry.integer(-MAX_SCALE..=MAX_SCALE)?);
        }
        (_, Some(entry)) => return Err(entry.at.error("only a connect_decimal has a scale; remove it")),
        (_, None) => {}
    }
    if let Some(entry) = utc.as_ref().filter(|_| !encoding.is_some_and(Encoding::is_time)) {
        return Err(entry.at.error("only an epoch or rfc3339 time has a time zone; remove it"));
    }
    let (is_utc, is_guessed) = (utc.map(|entry| entry.boolean()).transpose()?, flag(guessed, false)?);
    let (name, source) = (entry.name.to_owned(), source.parse(Source::parse)?);
    Ok(Parameter { name, source, kind, encoding, is_optional: flag(optional, false)?, is_utc, is_guessed })
}

#[cfg(test)]
mod tests;
