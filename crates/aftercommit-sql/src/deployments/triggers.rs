//! Finds the triggers that would append events again in a rebuild.
//!
//! The search follows names through the stored code, whatever a trigger's event or condition is. It can therefore report a trigger
//! that would not append, which costs the operator a confirmation.

mod catalog;
mod code;
mod grants;

use std::collections::{BTreeSet, VecDeque};

use aftercommit_core::StoreError;

use self::catalog::{Catalog, Kind, Object};
use self::code::{Code, Name};
use crate::executor::Database;

pub(crate) async fn appending(database: &dyn Database, tables: &[String]) -> Result<Vec<String>, StoreError> {
    let mut catalog = Catalog::open(database).await?;
    let mut reasons = Vec::new();
    let mut pending = VecDeque::new();
    for table in tables {
        let name = Name::of_table(table);
        if catalog.hides_triggers_of(&name) {
            reasons.push(format!(
                "this database user cannot see whether {table} has triggers, because it lacks the TRIGGER privilege"
            ));
        }
        pending.extend(catalog.of_named_table(&name).await?);
    }
    let mut seen = BTreeSet::new();
    while let Some(object) = pending.pop_front() {
        if !seen.insert(object.clone()) {
            continue;
        }
        if let (Kind::Link, Some(body)) = (object.kind, &object.body) {
            for table in Code::of(body).names {
                pending.extend(catalog.of_table(&table, &object.schema).await?);
            }
        } else if let Some(reason) = follow(&mut catalog, &object).await? {
            reasons.push(reason);
        }
    }
    Ok(reasons)
}

/// Describes how a trigger reaches the outbox, or else the first thing that it runs and that cannot be inspected.
async fn follow(catalog: &mut Catalog<'_>, trigger: &Object) -> Result<Option<String>, StoreError> {
    let mut doubt = None;
    let mut seen = BTreeSet::from([trigger.clone()]);
    let mut pending = VecDeque::from([trigger.clone()]);
    while let Some(object) = pending.pop_front() {
        let is_first = object == *trigger;
        let subject = if is_first { "it".to_owned() } else { format!("it reaches {object}, which") };
        let Some(body) = &object.body else {
            doubt.get_or_insert(format!("{subject} is hidden from this database user"));
            continue;
        };
        let code = Code::of(body);
        if code.names.iter().any(Name::is_outbox) {
            let through = if is_first { String::new() } else { format!(" through {object}") };
            return Ok(Some(format!("{trigger} would append or schedule events again{through}")));
        }
        let mut next = Vec::new();
        if object.kind == Kind::Link {
            for table in &code.names {
                next.extend(catalog.of_table(table, &object.schema).await?);
            }
        } else {
            for table in &code.written {
                next.extend(catalog.of_table(table, &object.schema).await?);
            }
            for routine in &code.called {
                next.extend(catalog.routines(routine, &object.schema).await?);
            }
            if let Some(reason) = catalog.find_unknown(&code, &object.schema) {
                doubt.get_or_insert(format!("{subject} {reason}"));
            }
        }
        pending.extend(next.into_iter().filter(|object| seen.insert(object.clone())));
    }
    Ok(doubt.map(|doubt| format!("{trigger} may append events again: {doubt}")))
}
