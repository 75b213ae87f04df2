//! The SQL in which the databases differ.

use std::fmt::Display;

use aftercommit_core::{ConsumerName, MessageId};

use crate::clock::Clock;

pub(crate) struct Dialect {
    pub(crate) clock: Clock,
    /// An expression for any text. No quote, backslash or brace of the text appears in it.
    pub(crate) text: fn(&str) -> String,
    /// The function that returns the character of a code point.
    pub(crate) character: &'static str,
    /// An expression for any bytes.
    pub(crate) bytes: fn(&[u8]) -> String,
    /// Follows a text that is assigned to a column of JSON.
    pub(crate) as_json: &'static str,
    /// Whether a column contains a lower-case expression, ignoring ASCII case.
    pub(crate) contains: fn(&str, &str) -> String,
    /// Follows a column, and tests it against a correlated subquery with one index lookup per result. `None` where that
    /// subquery cannot have a limit.
    pub(crate) any_of: Option<fn(&str) -> String>,
    /// The function that returns the smallest of its arguments.
    pub(crate) least: &'static str,
    /// A text that changes when the server restarts or fails over. It needs no privilege.
    pub(crate) server_run: &'static str,
    pub(crate) for_update: &'static str,
    pub(crate) for_update_skip_locked: &'static str,
    /// PostgreSQL and SQLite agree on the syntax that the methods return.
    pub(crate) is_mysql: bool,
}

impl Dialect {
    /// An expression on a row of the inbox that is NULL unless the row is an inbox record. On MySQL, it may be the claim of a
    /// [partly applied](aftercommit_inbox::driver::store::PartlyApplied) message.
    pub(crate) const fn record(&self) -> &'static str {
        if self.is_mysql { "nullif(claim_token < 0, 1)" } else { "1" }
    }

    /// An expression for a text that an operator searches for. No stored text contains NUL, and PostgreSQL rejects it.
    pub(crate) fn search_text(&self, text: &str) -> String {
        if text.contains('\0') { "NULL".to_owned() } else { (self.text)(text) }
    }

    /// Precedes the assignments to a row whose `key` an INSERT repeats. Its old values are `{table}.column`. MySQL assigns from
    /// left to right, so no assignment may depend on a column that an earlier one changes.
    pub(crate) fn on_duplicate(&self, key: &str) -> String {
        if self.is_mysql {
            "ON DUPLICATE KEY UPDATE".to_owned()
        } else {
            format!("ON CONFLICT ({key}) DO UPDATE SET")
        }
    }

    /// In those assignments, the value that the INSERT has for a column.
    pub(crate) fn inserted(&self, column: &str) -> String {
        if self.is_mysql { format!("VALUES({column})") } else { format!("excluded.{column}") }
    }

    /// Makes an INSERT skip the rows that repeat a unique column.
    pub(crate) fn skip_duplicate(&self, column: &str) -> String {
        if self.is_mysql {
            format!("ON DUPLICATE KEY UPDATE {column} = {column}")
        } else {
            format!("ON CONFLICT ({column}) DO NOTHING")
        }
    }

    /// Follows the INSERT of one row, and returns its generated id.
    pub(crate) const fn returning_id(&self) -> &'static str {
        if self.is_mysql { "; SELECT last_insert_id()" } else { " RETURNING id" }
    }

    /// A query for at least one row, each given as a list of expressions.
    pub(crate) fn rows(&self, rows: impl IntoIterator<Item = String>) -> String {
        if self.is_mysql {
            Vec::from_iter(rows.into_iter().map(|row| format!("SELECT {row}"))).join(" UNION ALL ")
        } else {
            format!("VALUES {}", list(rows.into_iter().map(|row| format!("({row})"))))
        }
    }

    /// Follows a table whose rows a statement locks. InnoDB waits for every row that it reads, and it scans small tables.
    pub(crate) fn using(&self, index: &str) -> String {
        if self.is_mysql { format!("FORCE INDEX ({index})") } else { String::new() }
    }

    /// Deletes the rows that have one of these values in the column of a unique index. Further conditions may follow, each after AND.
    ///
    /// MySQL's DELETE may scan the table even with a forced index, but not in a join.
    pub(crate) fn delete(
        &self,
        table: &str,
        index: &str,
        column: &str,
        values: impl IntoIterator<Item = String>,
    ) -> String {
        if !self.is_mysql {
            return format!("DELETE FROM {table} WHERE {column} IN ({})", list(values));
        }
        let wanted = self.rows(std::iter::once("NULL AS wanted".to_owned()).chain(values));
        format!(
            "DELETE {table} FROM ({wanted}) AS w STRAIGHT_JOIN {table} {} WHERE {column} = wanted",
            self.using(index)
        )
    }

    /// The condition on the key of the inbox, the attempts and the leases.
    pub(crate) fn of_messages(&self, consumer: &ConsumerName, ids: &[&MessageId]) -> String {
        let ids = list(ids.iter().map(|id| (self.text)(id.as_str())));
        format!("consumer_name = {} AND message_id IN ({ids})", (self.text)(consumer.as_str()))
    }

    /// Selects the id and the recorded event type of those messages that have an inbox record.
    pub(crate) fn select_recorded(&self, consumer: &ConsumerName, ids: &[&MessageId]) -> String {
        let messages = self.of_messages(consumer, ids);
        format!(
            "SELECT message_id, event_type FROM {{messages}} WHERE {messages} AND {} IS NOT NULL",
            self.record()
        )
    }

    /// Deletes these messages' rows from one of those tables. Further conditions may follow, each after AND.
    pub(crate) fn delete_messages<'a>(
        &self,
        table: &str,
        consumer: &ConsumerName,
        ids: impl IntoIterator<Item = &'a str>,
    ) -> String {
        let delete = self.delete(table, "PRIMARY", "message_id", ids.into_iter().map(self.text));
        format!("{delete} AND consumer_name = {}", (self.text)(consumer.as_str()))
    }

    pub(crate) fn to_integer(&self, expression: &str) -> String {
        format!("CAST({expression} AS {})", if self.is_mysql { "SIGNED" } else { "bigint" })
    }

    pub(crate) fn to_text(&self, expression: &str) -> String {
        format!("CAST({expression} AS {})", if self.is_mysql { "BINARY" } else { "text" })
    }

    /// The operator that divides integers without a fraction.
    pub(crate) const fn divided_by(&self) -> &'static str {
        if self.is_mysql { "DIV" } else { "/" }
    }

    /// The function that counts the characters of a text.
    pub(crate) const fn char_length(&self) -> &'static str {
        if self.is_mysql { "char_length" } else { "length" }
    }
}

/// Joins SQL expressions with commas. An empty list becomes NULL, which `IN` accepts and never matches.
pub(crate) fn list(expressions: impl IntoIterator<Item = impl Display>) -> String {
    let all = Vec::from_iter(expressions.into_iter().map(|expression| expression.to_string()));
    if all.is_empty() { "NULL".to_owned() } else { all.join(", ") }
}

pub(crate) fn or_null(expression: Option<impl Display>) -> String {
    list(expression)
}

/// Converts a row count to an SQL integer, saturating.
pub(crate) fn row_limit(limit: usize) -> i64 {
    i64::try_from(limit).unwrap_or(i64::MAX)
}
