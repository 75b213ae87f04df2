use super::usage;
use crate::error::{Error, Result};

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// The way in.
    Inbox,
    /// The way out.
    Relay,
    /// Lease mode.
    Lease,
    /// A large inbox, and pruning it.
    Retention,
}

/// A cell of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cell {
    /// One message per transaction.
    One,
    /// Batches with a handler per message.
    Batch,
    /// Batches with a handler per batch.
    Set,
    /// Batches whose messages update the same rows.
    Contended,
    /// The rate after the consumer was killed.
    Recovery,
    /// Hand-written batches with a write per message.
    Ceiling,
    /// Batches of nothing but duplicates.
    Duplicates,
    /// A slow stream.
    Latency,
    /// More connections.
    Growth,
    /// Many messages waiting.
    Memory,
    /// A relay against a loop that only publishes.
    Bare,
    /// A relay against one without a broker.
    Alone,
    /// A relay against the two halves of its work.
    Halves,
    /// Two relays.
    Two,
    /// Many published events in the same table.
    Published,
    /// A foreign transaction that holds back vacuum.
    Held,
    /// Many events that wait behind others of their aggregates.
    Stuck,
    /// Slow handlers in lease mode.
    Handlers,
    /// Many inbox records, also while some are pruned.
    Large,
}

impl Subject {
    /// All there are.
    pub const ALL: [Self; 4] = [Self::Inbox, Self::Relay, Self::Lease, Self::Retention];

    /// As it is written on a command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Inbox => "inbox",
            Self::Relay => "relay",
            Self::Lease => "lease",
            Self::Retention => "retention",
        }
    }

    pub(super) const fn usage(self) -> &'static str {
        match self {
            Self::Inbox => usage::INBOX,
            Self::Relay => usage::RELAY,
            Self::Lease | Self::Retention => usage::LEASE_AND_RETENTION,
        }
    }

    const fn named_cells(self) -> &'static [(&'static str, Cell)] {
        match self {
            Self::Inbox => &[
                ("one", Cell::One),
                ("batch", Cell::Batch),
                ("set", Cell::Set),
                ("contended", Cell::Contended),
                ("recovery", Cell::Recovery),
                ("latency", Cell::Latency),
                ("ceiling", Cell::Ceiling),
                ("duplicates", Cell::Duplicates),
                ("growth", Cell::Growth),
                ("memory", Cell::Memory),
            ],
            Self::Relay => &[
                ("bare", Cell::Bare),
                ("alone", Cell::Alone),
                ("halves", Cell::Halves),
                ("two", Cell::Two),
                ("published", Cell::Published),
                ("held", Cell::Held),
                ("stuck", Cell::Stuck),
            ],
            Self::Lease => &[("handlers", Cell::Handlers)],
            Self::Retention => &[("large", Cell::Large)],
        }
    }

    pub(super) fn default_cells(self) -> Vec<Cell> {
        let opt_in = [Cell::Ceiling, Cell::Duplicates, Cell::Growth, Cell::Memory];
        self.named_cells().iter().map(|(_, cell)| *cell).filter(|cell| !opt_in.contains(cell)).collect()
    }

    pub(super) fn cell(self, name: &str) -> Result<Cell> {
        let cells = self.named_cells();
        let found = cells.iter().find(|(known, _)| *known == name);
        found.map(|(_, cell)| *cell).ok_or_else(|| {
            let known = cells.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
            Error::new(format!("no cell {name}; there are: {known}"))
        })
    }
}
