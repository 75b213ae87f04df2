//! The query that deletes handled messages from the failure table, in their handler's transaction.

use super::prepared::{Literal, Prepared};
use super::proof::MARKER;
use super::syntax::DIALECT;
use crate::failures::storing;
use crate::names::Tables;

/// The store's role, because the handler's may lack the privilege. No sequential scan, because a plan that was cached while the table
/// was small is still in use when an outage has filled it.
const SETTINGS: [(&str, &str); 2] = [("role", "$1"), ("enable_seqscan", "'off'")];

/// Planning the query costs more than running it. A session prepares it only after its first use, because other consumers may not
/// have the table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Preparation {
    Unused,
    Wanted,
    Done,
}

pub(super) struct Removal {
    enter: Prepared,
    delete_one: Prepared,
    /// Restores the handler's settings, under which deferred triggers run.
    leave: Prepared,
}

impl Removal {
    pub(super) fn new() -> Self {
        let set = SETTINGS.map(|(name, value)| {
            format!("set_config('aftercommit.{name}', current_setting('{name}'), true), set_config('{name}', {value}, true)")
        });
        let restore = SETTINGS
            .map(|(name, _)| format!("set_config('{name}', current_setting('aftercommit.{name}'), true)"));
        let without_rows = |calls: String| format!("SELECT WHERE num_nulls({calls}) < 0");
        Self {
            // The marker fails outside the transaction, where the deletion would commit by itself and lose the message.
            enter: Prepared::new("aftercommit_enter", without_rows(format!("{MARKER}, {}", set.join(", ")))),
            delete_one: Prepared::new("aftercommit_remove", delete(&["$1"])),
            leave: Prepared::new("aftercommit_leave", without_rows(restore.join(", "))),
        }
    }

    pub(super) fn prepare(&self, tables: &Tables) -> String {
        [&self.enter, &self.delete_one, &self.leave].map(|statement| statement.prepare(tables)).join("; ")
    }

    /// The query returns the ids that it deleted.
    pub(super) fn call(&self, is_prepared: bool, tables: &Tables, role: &str, rows: &[i64]) -> String {
        let delete = match rows {
            [row] => self.delete_one.call(is_prepared, tables, &[Literal::integer(*row)]),
            _ => tables.fill(&delete(rows)),
        };
        let enter = self.enter.call(is_prepared, tables, &[Literal::text(role)]);
        [enter, delete, self.leave.call(is_prepared, tables, &[])].join("; ")
    }
}

fn delete(rows: &[impl ToString]) -> String {
    format!("{} RETURNING id", storing::remove(&DIALECT, rows))
}
