//! Finds the largest messages of a file, so that one above the broker's limit is reported before any is published.

use std::path::Path;

use aftercommit::core::driver::inert;
use aftercommit::{Destination, Message, Outgoing, Publisher};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::describe;

pub(super) const FIX: &str = "shorten or remove the line, or raise the limit";

/// Some brokers limit the body, and others the whole message. The largest of each can be on different lines.
#[derive(Default)]
pub(super) struct Largest {
    body: Option<Line>,
    whole: Option<Line>,
}

struct Line {
    number: u64,
    size: usize,
    message: Message,
}

impl Largest {
    pub(super) fn record(&mut self, number: u64, message: &Message) {
        let body = message.body.as_deref().map_or(0, <[u8]>::len);
        let id = message.id.as_deref().map_or(0, <[u8]>::len);
        let whole = message.size() + id + message.event_type.as_deref().map_or(0, str::len);
        for (largest, size) in [(&mut self.body, body), (&mut self.whole, whole)] {
            if largest.as_ref().is_none_or(|line| size > line.size) {
                *largest = Some(Line { number, size, message: message.clone() });
            }
        }
    }

    /// Fails if the publisher knows that a line of `file` is too large.
    pub(super) async fn check(
        self,
        file: &Path,
        publisher: &dyn Publisher,
        to: &Destination,
    ) -> Result<(), CommandError> {
        for Line { number, message, .. } in [self.body, self.whole].into_iter().flatten() {
            publisher.check_size(&Outgoing::new(to.clone(), message)).await.map_err(|error| {
                CommandError::InvalidLine(format!(
                    "{}:{number}: {}; {FIX}",
                    file.display(),
                    inert(describe(&error))
                ))
            })?;
        }
        Ok(())
    }
}
