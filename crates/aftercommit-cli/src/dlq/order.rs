//! Counts the selected dead letters that are or may be overtaken.

use std::collections::BTreeMap;

use aftercommit::inbox::dead_letters::DeadLetter;
use aftercommit::inbox::driver::dead_letters::Objection;

#[derive(Default)]
pub(super) struct Order {
    /// The overtaken rows of a forced replay. `None` at a broker, which has no record of later messages.
    pub(super) rows: Option<BTreeMap<i64, Objection>>,
    pub(super) overtaken: u64,
    pub(super) unknown: u64,
}

impl Order {
    /// Counts a replayed dead letter, and returns whether it was overtaken, if that is known.
    pub(super) fn count_replayed(&mut self, letter: &DeadLetter) -> Option<bool> {
        let objection = match &self.rows {
            Some(rows) => letter.position.as_ref().and_then(|row| rows.get(&row.parse().ok()?).copied()),
            None => letter.ordering_key.is_some().then_some(Objection::MaybeOvertaken),
        };
        let Some(objection) = objection else { return Some(false) };
        self.count(objection);
        (objection == Objection::Overtaken).then_some(true)
    }

    pub(super) const fn count(&mut self, objection: Objection) {
        match objection {
            Objection::Overtaken => self.overtaken += 1,
            Objection::MaybeOvertaken => self.unknown += 1,
            _ => {}
        }
    }
}
