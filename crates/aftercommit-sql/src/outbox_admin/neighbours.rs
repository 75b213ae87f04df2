//! Finds the events that an outbox event waits for, and those that it blocks.
//!
//! These are expressions in a statement on `{events}`. Like a claim, they take whichever was inserted first, of an event with a
//! sequence and one without.

use crate::executor::Dialect;

/// The unpublished events of the same aggregate and destination, either with a sequence or without.
struct Kind {
    from: String,
    order: &'static str,
}

impl Kind {
    fn sequenced(dialect: &Dialect) -> Self {
        if dialect.is_mysql {
            let order = "/*!80000 other.queue, other.aggregate_id, other.destination, */ other.sequence";
            return Self::new(&dialect.using("by_queue"), "other.queue = 1", order);
        }
        Self::new("", "other.published_at IS NULL AND other.sequence IS NOT NULL", "other.sequence")
    }

    fn unsequenced(dialect: &Dialect) -> Self {
        if dialect.is_mysql {
            let order = "/*!80000 other.aggregate_id, other.destination, */ other.position";
            let condition = "other.published_at IS NULL AND other.sequence IS NULL";
            return Self::new(&dialect.using("by_publication"), condition, order);
        }
        Self::new("", "other.published_at IS NULL AND coalesce(other.sequence, 0) = 0", "other.position")
    }

    fn new(index: &str, condition: &str, order: &'static str) -> Self {
        let from = format!(
            "{{events}} AS other {index} WHERE {condition} \
             AND other.aggregate_id = {{events}}.aggregate_id AND other.destination = {{events}}.destination"
        );
        Self { from, order }
    }

    /// A column of the first event that meets the condition.
    fn first_where(&self, column: &str, condition: &str) -> String {
        format!("(SELECT {column} FROM {} AND {condition} ORDER BY {} LIMIT 1)", self.from, self.order)
    }

    /// A column of the first event, or NULL unless that meets the condition.
    fn first_if(&self, column: &str, condition: &str) -> String {
        self.first_where(&format!("CASE WHEN {condition} THEN {column} END"), "true")
    }
}

/// The id of the first event that is published before this one.
pub(super) fn waits_for(dialect: &Dialect) -> String {
    let is_earlier = "coalesce(other.sequence < {events}.sequence, other.position < {events}.position)";
    first_inserted(
        |column| Kind::sequenced(dialect).first_if(column, is_earlier),
        |column| Kind::unsequenced(dialect).first_if(column, is_earlier),
    )
}

/// The id of the next event that is published after this one.
pub(super) fn holds_up(dialect: &Dialect) -> String {
    let is_later = "other.position > {events}.position";
    let is_higher = format!(
        "other.sequence > coalesce({{events}}.sequence, 0) AND ({{events}}.sequence IS NOT NULL OR {is_later})"
    );
    first_inserted(
        |column| Kind::sequenced(dialect).first_where(column, &is_higher),
        |column| Kind::unsequenced(dialect).first_where(column, is_later),
    )
}

/// The id of whichever of two events was inserted first. Each function returns the subquery for a column of its event.
fn first_inserted(one: impl Fn(&str) -> String, other: impl Fn(&str) -> String) -> String {
    let position = |query: String| format!("coalesce({query}, {})", i64::MAX);
    format!(
        "CASE WHEN {{events}}.aggregate_id IS NULL THEN NULL WHEN {} < {} THEN {} ELSE {} END",
        position(one("other.position")),
        position(other("other.position")),
        one("other.event_id"),
        other("other.event_id"),
    )
}
