//! Claims due events from the store.

use std::time::Duration;

use aftercommit_core::StoreError;
use tokio::time::Instant;

use crate::lane::Lane;
use crate::store::{Claimed, Destinations, OutboxStore, Token, Wanted};

impl<S: OutboxStore> Lane<S> {
    /// Where that has changed others are wanted than before, however long they have been due.
    pub(super) fn look_who_is_silent(&mut self) {
        let silent = self.line.silent().all();
        if silent != self.silent {
            self.silent = silent;
            self.search.begin_again();
            if self.line.is_siding() {
                self.line.silent().tell();
            }
        }
    }

    pub(super) async fn claim(
        &mut self,
        token: &Token,
        most: usize,
        newer_than: Option<Duration>,
    ) -> Result<Vec<Claimed>, StoreError> {
        let begun = Instant::now();
        let events = if self.line.is_siding() {
            // Each has its turn, however much is due for another one.
            let most = (most / self.silent.len().max(1)).max(1);
            let mut events = Vec::new();
            for place in self.silent.chunks(1) {
                match self.ask(token, most, newer_than, Destinations::Only(place)).await {
                    Ok(more) => events.extend(more),
                    Err(error) if events.is_empty() => return Err(error),
                    Err(_) => break,
                }
            }
            events
        } else {
            self.ask(token, most, newer_than, Destinations::Except(&self.silent)).await?
        };
        if newer_than.is_none() {
            self.search.learn(begun, !events.is_empty());
        }
        Ok(events)
    }

    async fn ask(
        &self,
        token: &Token,
        most: usize,
        newer_than: Option<Duration>,
        destinations: Destinations<'_>,
    ) -> Result<Vec<Claimed>, StoreError> {
        let mut wanted = Wanted::new(most, &self.settings.orders);
        (wanted.newer_than, wanted.destinations, wanted.refused) = (newer_than, destinations, self.refused);
        self.desk.note(self.desk.store.claim(token, self.settings.lease, &wanted).await)
    }
}
