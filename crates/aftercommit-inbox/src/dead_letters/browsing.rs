use std::sync::Arc;

use aftercommit_core::Message;

use super::dead_letter::DeadLetter;
use super::error::DeadLetterError;
use super::reader::{End, Entry, Reader};

/// A read-only scan of dead letters.
pub struct Browsing {
    pub(super) reader: Reader,
}

/// A dead letter returned by [`Browsing::next`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Seen {
    /// Its diagnostics.
    pub letter: DeadLetter,
    /// Its message, including the dead-letter headers.
    pub message: Arc<Message>,
}

impl Browsing {
    /// Returns the next matching dead letter, or `None` when the scan has ended; [`end`](Self::end) gives the reason.
    ///
    /// # Errors
    /// [`DeadLetterError::Away`], [`DeadLetterError::Stalled`], [`DeadLetterError::Source`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn next(&mut self) -> Result<Option<Seen>, DeadLetterError> {
        while let Some(Entry { delivery, .. }) = self.reader.next().await? {
            // The delivery is left unsettled, so closing the source releases it.
            if let Some(dead_letter) = self.reader.select(&delivery) {
                return Ok(Some(Seen { letter: dead_letter, message: Arc::clone(&delivery.message) }));
            }
        }
        Ok(None)
    }

    /// The reason that the scan ended, or `None` if it has not.
    #[must_use]
    pub const fn end(&self) -> Option<End> {
        self.reader.end
    }

    /// Whether the broker has confirmed that the scan read every dead letter.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.reader.is_complete()
    }

    /// Ends the scan and releases all dead letters.
    ///
    /// # Errors
    /// [`DeadLetterError::Source`] if closing the source fails.
    ///
    /// # Cancel safety
    /// Cancel safe: the dead letters are released in any case.
    pub async fn close(self) -> Result<(), DeadLetterError> {
        self.reader.close().await
    }
}

impl std::fmt::Debug for Browsing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Browsing").field("end", &self.end()).finish_non_exhaustive()
    }
}
