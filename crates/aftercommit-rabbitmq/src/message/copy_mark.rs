//! The header that marks a message republished to its own queue.

use aftercommit_core::Headers;
use lapin::types::FieldTable;

use super::own;

/// Identifies a republished message. Written as `<generation>:<id>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CopyMark {
    pub(crate) id: u64,
    /// How often the message has been republished.
    pub(crate) generation: u32,
}

impl CopyMark {
    pub(crate) fn read(table: &FieldTable) -> Option<Self> {
        let text = table.inner().get(own::COPY)?.as_long_string()?.to_string();
        let (generation, id) = text.split_once(':')?;
        Some(Self { id: id.parse().ok()?, generation: generation.parse().ok()? })
    }

    pub(crate) fn write(self, headers: &mut Headers) {
        headers.set(own::COPY, format!("{}:{}", self.generation, self.id));
    }
}
