//! Counts the dead letters that a replay applies out of order.

use std::collections::BTreeMap;

use aftercommit::inbox::dead_letters::DeadLetter;
use aftercommit::inbox::driver::dead_letters::Objection;

use crate::output;

#[derive(Default)]
pub(super) struct Order {
    /// The result of `Admin::overtaken`. `None` at a broker, which has no record of later messages.
    pub(super) rows: Option<BTreeMap<i64, Objection>>,
    pub(super) overtaken: u64,
    pub(super) unknown: u64,
}

impl Order {
    /// Counts a replayed dead letter, and returns whether it was overtaken, if that is known.
    pub(super) fn count(&mut self, letter: &DeadLetter) -> Option<bool> {
        let objection = match &self.rows {
            Some(rows) => letter.position.as_ref().and_then(|row| rows.get(&row.parse().ok()?).copied()),
            None => letter.ordering_key.as_ref().map(|_| Objection::MaybeOvertaken),
        };
        match objection {
            None => Some(false),
            Some(Objection::Overtaken) => {
                self.overtaken += 1;
                Some(true)
            }
            Some(_) => {
                self.unknown += 1;
                None
            }
        }
    }

    pub(super) fn warn(&self) {
        let Self { rows, overtaken, unknown } = self;
        let advice = if rows.is_some() {
            "--skip-overtaken keeps such dead letters"
        } else {
            "the broker has no record of that"
        };
        if *overtaken > 0 {
            output::warn(format!(
                "warning: for {overtaken} of them, a newer message of the key was already applied, and the replay may overwrite its effect ({advice})"
            ));
        }
        if *unknown > 0 {
            output::warn(format!(
                "for {unknown} of them, it is unknown whether a newer message of the key was already applied ({advice})"
            ));
        }
    }
}
