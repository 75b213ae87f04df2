use pulsar::proto::MessageIdData;

/// Identifies an entry within a partition. An entry is one message, one chunk or one producer batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct EntryId {
    pub(crate) ledger: u64,
    pub(crate) entry: u64,
}

impl EntryId {
    pub(crate) const fn of(id: &MessageIdData) -> Self {
        Self { ledger: id.ledger_id, entry: id.entry_id }
    }
}
