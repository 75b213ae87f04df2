use std::sync::Arc;

use aftercommit_core::Message;

use super::error::LettersError;
use super::letter::Letter;
use super::reader::{End, Reader};

/// Dead letters that are looked at. They stay where they are.
pub struct Browsing {
    reader: Reader,
}

/// A letter that was looked at.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Seen {
    /// What is known of it.
    pub letter: Letter,
    /// Its message, with the headers of the letter.
    pub message: Arc<Message>,
}

impl Browsing {
    pub(super) const fn new(reader: Reader) -> Self {
        Self { reader }
    }

    /// The next letter that is meant; `None` when there are no more, for the reason that [`end`](Self::end) gives.
    ///
    /// # Errors
    /// [`LettersError::Away`], [`LettersError::Stalled`], [`LettersError::Source`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn next(&mut self) -> Result<Option<Seen>, LettersError> {
        while let Some(delivery) = self.reader.next().await? {
            // Not settled, it goes back in the end.
            if let Some(letter) = self.reader.select(&delivery) {
                return Ok(Some(Seen { letter, message: Arc::clone(&delivery.message) }));
            }
        }
        Ok(None)
    }

    /// Why there are no more; `None` while there may be.
    #[must_use]
    pub const fn end(&self) -> Option<End> {
        self.reader.end()
    }

    /// Gives all letters back.
    ///
    /// # Errors
    /// [`LettersError::Source`].
    ///
    /// # Cancel safety
    /// They go back in any case.
    pub async fn close(self) -> Result<(), LettersError> {
        self.reader.close().await
    }
}

impl std::fmt::Debug for Browsing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Browsing").field("end", &self.end()).finish_non_exhaustive()
    }
}
