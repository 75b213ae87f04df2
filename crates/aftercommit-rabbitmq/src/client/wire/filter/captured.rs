use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;

use aftercommit_core::driver::budget::{Budget, Stored};
use bytes::Bytes;
use parking_lot::Mutex;

/// The parts of a delivery that lapin does not get.
#[derive(Debug, Default)]
pub(crate) struct Raw {
    /// The id, if it is not text.
    pub(crate) id: Option<Bytes>,
    /// The encoded header table, if it does not fit in a frame.
    pub(crate) table: Option<Vec<u8>>,
    /// The body, if it is large.
    pub(crate) body: Option<Stored>,
}

/// The values that the filter has captured from one connection's frames.
#[derive(Debug, Default)]
pub(crate) struct Captured {
    returned: Mutex<HashSet<Vec<u8>>>,
    raw: Mutex<HashMap<(u16, u64), Raw>>,
    server_version: OnceLock<String>,
    cluster_name: OnceLock<String>,
    budget: OnceLock<Budget>,
}

impl Captured {
    /// Whether the publish with this nonce was returned. Call once per confirm: the broker sends the return first, and
    /// the filter records it before lapin receives any later byte.
    pub(crate) fn take_returned(&self, nonce: &str) -> bool {
        self.returned.lock().remove(nonce.as_bytes())
    }

    pub(crate) fn take_raw(&self, channel: u16, tag: u64) -> Raw {
        self.raw.lock().remove(&(channel, tag)).unwrap_or_default()
    }

    /// Stores large bodies in this budget from now on, unless it is unlimited.
    pub(crate) fn set_budget(&self, budget: &Budget) {
        if budget.bytes().is_some() {
            // A connection has one subscription.
            let _ = self.budget.set(budget.clone());
        }
    }

    pub(super) fn budget(&self) -> Option<&Budget> {
        self.budget.get()
    }

    /// The server's major version, from `connection.start`.
    pub(crate) fn server_major(&self) -> Option<u32> {
        self.server_version.get()?.split('.').next()?.parse().ok()
    }

    /// The cluster's name, from `connection.start`.
    pub(crate) fn cluster_name(&self) -> Option<&str> {
        self.cluster_name.get().map(String::as_str)
    }

    pub(super) fn record_start(&self, version: Option<&[u8]>, cluster_name: Option<&[u8]>) {
        for (slot, value) in [(&self.server_version, version), (&self.cluster_name, cluster_name)] {
            if let Some(value) = value {
                // `connection.start` arrives only once.
                let _ = slot.set(String::from_utf8_lossy(value).into_owned());
            }
        }
    }

    pub(super) fn record_returned(&self, nonce: Vec<u8>) {
        self.returned.lock().insert(nonce);
    }

    pub(super) fn record_raw(&self, channel: u16, tag: u64, raw: Raw) {
        self.raw.lock().insert((channel, tag), raw);
    }
}
