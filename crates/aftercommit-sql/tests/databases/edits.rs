//! The SQL of the changes that tests also make to the model store.

use std::time::Duration;

use aftercommit_model_store::Edit;

use crate::database::SqlStore;

pub(crate) fn sql<S: SqlStore>(edit: Edit) -> String {
    let later = |column: &str, time: Duration| S::shifted(column, time.as_secs().cast_signed());
    match edit {
        Edit::Clear => ["messages", "attempts", "leases", "sequences", "failures", "failure_keys"]
            .map(|table| format!("DELETE FROM {{s}}.inbox_{table}"))
            .join("; "),
        Edit::InsertRecords(consumer, ids) => {
            let rows = Vec::from_iter(ids.iter().map(|id| format!("('{consumer}', '{id}')"))).join(", ");
            format!("INSERT INTO {{s}}.inbox_messages (consumer_name, message_id) VALUES {rows}")
        }
        Edit::Age(time) => age::<S>(
            time,
            &[
                ("instances", &["seen_at"]),
                ("audit", &["updated_at"]),
                ("messages", &["processed_at"]),
                ("attempts", &["first_failed_at", "last_failed_at"]),
                ("leases", &["acquired_at", "expires_at"]),
                ("retention", &["caught_up_at", "prune_started_at", "pruned_through"]),
            ],
        ),
        Edit::AgeActivity(time) => {
            format!("UPDATE {{s}}.inbox_activity SET minute = minute - {}", time.as_secs() / 60)
        }
        Edit::AgeDueTimes(time) => {
            age::<S>(time, &[("failures", &["due_at"]), ("failure_keys", &["due_at"])])
        }
        Edit::PostponePruneTurn(time) => {
            format!("UPDATE {{s}}.inbox_retention SET prune_started_at = {}", later("prune_started_at", time))
        }
        Edit::DeleteDeadLetters => "DELETE FROM {s}.inbox_failures WHERE state = 'dead'".to_owned(),
        Edit::CorruptEnvelope(id) => {
            format!("UPDATE {{s}}.inbox_failures SET envelope = 'x' WHERE message_id = '{id}'")
        }
        Edit::MarkRetrying { id, failed_after, due_after } => {
            let [failed, due] = [failed_after, due_after].map(|time| later("stored_at", time));
            let set = format!("state = 'retrying', last_failed_at = {failed}, due_at = {due}");
            format!("UPDATE {{s}}.inbox_failures SET {set} WHERE message_id = '{id}'")
        }
        other => panic!("{other:?} has no SQL; add it here"),
    }
}

fn age<S: SqlStore>(time: Duration, tables: &[(&str, &[&str])]) -> String {
    let earlier = |column: &&str| format!("{column} = {}", S::shifted(column, -time.as_secs().cast_signed()));
    let updates = tables.iter().map(|(table, columns)| {
        format!("UPDATE {{s}}.inbox_{table} SET {}", Vec::from_iter(columns.iter().map(earlier)).join(", "))
    });
    Vec::from_iter(updates).join("; ")
}
