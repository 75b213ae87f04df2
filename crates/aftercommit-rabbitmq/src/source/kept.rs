//! The copy of a dead letter that a reader keeps until its close.

use aftercommit_core::driver::budget::{Budget, Stored};
use aftercommit_core::driver::dead_letter::order;
use aftercommit_core::{Message, SourceError};

/// A dead letter that may have to be republished. Its body counts against the memory budget.
#[derive(Debug)]
pub(super) struct Kept {
    pub(super) envelope: Message,
    body: Option<Stored>,
}

impl Kept {
    pub(super) fn new(
        message: &Message,
        large_body: Option<&Stored>,
        budget: &Budget,
    ) -> Result<Self, SourceError> {
        let mut envelope = message.clone();
        let body = large_body.map(Stored::load).transpose()?.or(envelope.body.take());
        Ok(Self { envelope, body: body.map(|body| budget.store(body)) })
    }

    pub(super) fn copy(&self) -> Result<Message, SourceError> {
        let mut copy = self.envelope.clone();
        copy.body = self.body.as_ref().map(Stored::load).transpose()?;
        order::record(&mut copy.headers);
        Ok(copy)
    }
}
