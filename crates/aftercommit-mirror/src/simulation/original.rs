//! A model of the original table and its connector. Keys and unique values are few, so they are reused often.

use std::collections::BTreeMap;

use aftercommit::Message;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use crate::DEFAULT_PLACEHOLDER;

/// It shares the source and the keys of the original.
pub(super) const OTHER_TABLE: &str = "other";

pub(super) const KEYS: usize = 8;
const EMAILS: usize = 10;

#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) partitions: usize,
    pub(super) is_flattened: bool,
    pub(super) changes_keys: bool,
    pub(super) truncates: bool,
    pub(super) resends: bool,
    pub(super) has_other_table: bool,
}

#[derive(Clone)]
pub(super) struct Logged {
    pub(super) lsn: usize,
    pub(super) operation: &'static str,
    pub(super) partition: usize,
    /// Whether it is from the other table.
    pub(super) is_other: bool,
    pub(super) message: Message,
}

pub(super) struct Original {
    workload: Workload,
    /// The email and the large value, by key.
    rows: BTreeMap<usize, (usize, String)>,
    /// The events of each transaction.
    log: Vec<Vec<Logged>>,
    /// Whether the current transaction changes the other table.
    is_other: bool,
}

impl Original {
    pub(super) fn run(workload: Workload, random: &mut StdRng) -> Self {
        let mut original = Self { workload, rows: BTreeMap::new(), log: Vec::new(), is_other: false };
        let mut other_rows = BTreeMap::new();
        for _ in 0..50 {
            original.transact(random);
            if workload.has_other_table && random.random_bool(0.5) {
                let own_rows = std::mem::replace(&mut original.rows, other_rows);
                original.is_other = true;
                original.transact(random);
                original.is_other = false;
                other_rows = std::mem::replace(&mut original.rows, own_rows);
            }
        }
        original
    }

    pub(super) fn rows(&self) -> Vec<String> {
        self.rows.iter().map(|(id, (email, large))| format!("{id} {email} {large}")).collect()
    }

    fn transact(&mut self, random: &mut StdRng) {
        self.log.push(Vec::new());
        let [id, other] = [0; 2].map(|_| random.random_range(0..KEYS));
        let free = Vec::from_iter((0..EMAILS).filter(|email| self.rows.values().all(|row| row.0 != *email)));
        let fresh = (free[random.random_range(0..free.len())], format!("v{}", self.log.len()));
        let Some(row) = self.rows.get(&id).cloned() else { return self.write("c", id, fresh, false, None) };
        match (random.random_range(0..20), self.rows.get(&other).cloned()) {
            (0, _) if self.workload.truncates => {
                self.rows.clear();
                self.emit("t", None, &Value::Null, None);
            }
            (1..5, _) => self.delete(id, None),
            (5..8, _) => self.write("u", id, fresh, false, None),
            (8.., None) if self.workload.changes_keys => {
                self.delete(id, Some(("__debezium.newkey", other)));
                self.write("c", other, row, true, Some(("__debezium.oldkey", id)));
            }
            // As under a deferred constraint.
            (8..11, Some(second)) => {
                self.write("u", id, (second.0, row.1), true, None);
                self.write("u", other, (row.0, second.1), true, None);
            }
            _ => self.write("u", id, (fresh.0, row.1), true, None),
        }
    }

    fn write(
        &mut self,
        op: &'static str,
        id: usize,
        row: (usize, String),
        omits: bool,
        header: Option<(&str, usize)>,
    ) {
        let after =
            json!({"id": id, "email": row.0, "large": if omits { DEFAULT_PLACEHOLDER } else { &row.1 }});
        self.rows.insert(id, row);
        self.emit(op, Some(id), &after, header);
    }

    fn delete(&mut self, id: usize, header: Option<(&str, usize)>) {
        self.rows.remove(&id);
        if !self.workload.is_flattened {
            self.emit("d", Some(id), &Value::Null, header);
        }
        self.emit("tombstone", Some(id), &Value::Null, header);
    }

    fn emit(
        &mut self,
        operation: &'static str,
        id: Option<usize>,
        after: &Value,
        header: Option<(&str, usize)>,
    ) {
        let (lsn, key) = (self.log.len(), |id: usize| json!({"id": id}));
        let table = if self.is_other { OTHER_TABLE } else { "original" };
        let source = json!({"connector": "postgresql", "table": table, "ts_ms": lsn / 4, "lsn": lsn});
        let before = id.filter(|_| operation == "d").map(key);
        let envelope = json!({"before": before, "after": after, "source": source, "op": operation});
        let body = if self.workload.is_flattened { after } else { &envelope };
        let mut message = Message::default();
        message.body = (operation != "tombstone").then(|| body.to_string().into());
        message.key = id.map(|id| key(id).to_string().into());
        if let Some((name, other)) = header {
            message.headers.set(name, key(other).to_string().as_str());
        }
        let partition = id.unwrap_or(0) % self.workload.partitions;
        self.log[lsn - 1].push(Logged { lsn, operation, partition, is_other: self.is_other, message });
    }

    /// The events in the order of their delivery. The connector may be killed after any event, and partitions lag.
    pub(super) fn deliveries(&self, random: &mut StdRng) -> Vec<Logged> {
        let (mut sent, mut from) = (Vec::new(), 0);
        for _ in 0..usize::from(self.workload.resends) * 3 {
            let rest = self.log[from..].concat();
            let last = random.random_range(0..rest.len());
            sent.extend_from_slice(&rest[..=last]);
            from = random.random_range(from..rest[last].lsn);
        }
        sent.extend(self.log[from..].concat());
        let lags =
            Vec::from_iter((0..self.workload.partitions).map(|_| [0, 0, 7, 1000][random.random_range(0..4)]));
        for event in &mut sent {
            if event.operation == "t" {
                event.partition = random.random_range(0..self.workload.partitions);
            }
            event.message.origin.position = Some(format!("{}/0", event.partition));
        }
        let mut sent = Vec::from_iter(sent.into_iter().enumerate());
        // The first event decides which table is the original.
        sent[1..].sort_by_key(|(index, event)| index + lags[event.partition]);
        sent.into_iter().map(|(_, event)| event).collect()
    }
}
