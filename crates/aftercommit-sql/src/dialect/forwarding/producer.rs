//! The producer's methods, which need no trait import and take a typed event.

/// Adds them to an implementation of `OutboxStore`.
macro_rules! impl_producer {
    ($outbox:ident, $connection:ident) => {
        impl $outbox {
            /// Appends an [`EventType`](aftercommit_core::EventType), an [`Event`](aftercommit_outbox::Event) or a list of `Event`s in the
            /// connection's open transaction, as [`OutboxStore::append`] does.
            ///
            /// # Errors
            /// [`StoreError`] outside a transaction, for an invalid event, or for a [duplicate](StoreError::duplicate) id or sequence.
            /// Roll the transaction back.
            ///
            /// # Cancel safety
            /// If cancelled, roll the transaction back, as with any other statement.
            pub async fn append<K>(
                &self,
                db: &mut $connection,
                events: impl aftercommit_outbox::ToEvents<K>,
            ) -> Result<(), StoreError> {
                OutboxStore::append(self, db, &events.to_events()?).await
            }

            /// Like [`append`](Self::append), for events that are published no earlier than `not_before`; see [`OutboxStore::schedule`].
            ///
            /// # Errors
            /// As [`append`](Self::append), and for an event with a sequence.
            ///
            /// # Cancel safety
            /// As [`append`](Self::append).
            pub async fn schedule<K>(
                &self,
                db: &mut $connection,
                events: impl aftercommit_outbox::ToEvents<K>,
                not_before: std::time::SystemTime,
            ) -> Result<(), StoreError> {
                OutboxStore::schedule(self, db, &events.to_events()?, not_before).await
            }

            /// [Schedules](Self::schedule) events for `delay` from now, by this process's clock.
            ///
            /// # Errors
            /// As [`schedule`](Self::schedule).
            ///
            /// # Cancel safety
            /// As [`append`](Self::append).
            pub async fn schedule_after<K>(
                &self,
                db: &mut $connection,
                events: impl aftercommit_outbox::ToEvents<K>,
                delay: Duration,
            ) -> Result<(), StoreError> {
                OutboxStore::schedule_after(self, db, &events.to_events()?, delay).await
            }

            /// Deletes a [scheduled](Self::schedule) event in the connection's transaction, unless a relay has taken it.
            ///
            /// # Errors
            /// [`StoreError`]: roll the transaction back.
            ///
            /// # Cancel safety
            /// As [`append`](Self::append).
            pub async fn cancel(
                &self,
                db: &mut $connection,
                id: &str,
            ) -> Result<aftercommit_outbox::Cancellation, StoreError> {
                OutboxStore::cancel(self, db, id).await
            }

            /// Tells the relays that a transaction with events has committed; see [`OutboxStore::wake_relays`].
            pub fn wake_relays(&self) {
                OutboxStore::wake_relays(self);
            }
        }
    };
}

pub(in crate::dialect) use impl_producer;
