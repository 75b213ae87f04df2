//! The outbox's trait methods that are the same in every dialect.

/// Completes an implementation of `OutboxStore` for an `OutboxExecutor` that has the methods `append_events`, `schedule_events` and
/// `cancel_event`. If the outbox has one of the ids, `schedule_events` returns it and schedules nothing.
macro_rules! impl_outbox_store {
    (#[async_trait] impl OutboxStore for $outbox:ident { $($own:tt)* }) => {
        const _: () = {
            use std::borrow::Cow;
            use std::ops::RangeInclusive;
            use std::time::SystemTime;

            use aftercommit_core::Subscription;
            use aftercommit_core::driver::facts::{RecurringRecord, RelayHeartbeat};
            use aftercommit_core::handling::is_rebuilding;
            use aftercommit_outbox::driver::Backlog;
            use aftercommit_outbox::driver::routes::{RecordedConsumer, RouteRecord};
            use aftercommit_outbox::{Cancellation, Event};
            use $crate::repeated::{self, Target};
            use $crate::{duplicate, facts, outbox_backlog, outbox_recurring, outbox_routes, recorded_consumers, scheduler};

            impl $outbox {
                async fn append_run(
                    &self,
                    db: &mut <Self as OutboxStore>::Connection,
                    events: &[Event],
                ) -> Result<(), StoreError> {
                    let Err(error) = self.append_events(db, events).await else { return Ok(()) };
                    Err(duplicate::explain(error, &self.inbox, Target::Events, events).await)
                }

                async fn schedule_run(
                    &self,
                    db: &mut <Self as OutboxStore>::Connection,
                    events: &[Event],
                    not_before: SystemTime,
                ) -> Result<(), StoreError> {
                    let mut events = Cow::Borrowed(events);
                    loop {
                        let id = match self.schedule_events(db, &events, not_before).await {
                            Ok(Some(id)) => id,
                            Ok(None) => return Ok(()),
                            Err(error) => return Err(duplicate::explain(error, &self.inbox, Target::Scheduled, &events).await),
                        };
                        // It was scheduled earlier, and became due. Appending it only compares the two.
                        let event = scheduler::take_used(events.to_mut(), &id)?;
                        if !event.is_skipped_if_exists() {
                            self.append_run(db, &event).await?;
                        }
                    }
                }
            }

            #[async_trait]
            impl OutboxStore for $outbox {
                $($own)*

                fn product(&self) -> &'static str {
                    aftercommit_inbox::InboxStore::product(&self.inbox)
                }

                async fn append(&self, db: &mut Self::Connection, events: &[Event]) -> Result<(), StoreError> {
                    if is_rebuilding() {
                        return Ok(());
                    }
                    events.iter().for_each(Event::warn_if_keyless);
                    for run in repeated::runs(events) {
                        self.append_run(db, run).await?;
                    }
                    Ok(())
                }

                async fn schedule(
                    &self,
                    db: &mut Self::Connection,
                    events: &[Event],
                    not_before: SystemTime,
                ) -> Result<(), StoreError> {
                    if is_rebuilding() {
                        return Ok(());
                    }
                    for run in repeated::runs(events) {
                        self.schedule_run(db, run, not_before).await?;
                    }
                    Ok(())
                }

                async fn cancel(&self, db: &mut Self::Connection, id: &str) -> Result<Cancellation, StoreError> {
                    if is_rebuilding() {
                        return Ok(Cancellation::NotFound);
                    }
                    self.cancel_event(db, id).await
                }

                fn wake_relays(&self) {
                    aftercommit_inbox::InboxStore::wake_relays(&self.inbox);
                }

                async fn prune(&self, age: Duration, limit: usize) -> Result<usize, StoreError> {
                    self.delete_published(None, age, limit).await
                }

                async fn backlog(&self) -> Result<Backlog, StoreError> {
                    outbox_backlog::read(&self.inbox).await
                }

                async fn last_relay(&self) -> Result<Option<RelayHeartbeat>, StoreError> {
                    facts::last_relay(&self.inbox).await
                }

                async fn running_relays(&self) -> Result<Vec<RelayHeartbeat>, StoreError> {
                    facts::running_relays(&self.inbox).await
                }

                async fn record_heartbeat(&self, heartbeat: &RelayHeartbeat) -> Result<(), StoreError> {
                    self.takeover.record_heartbeat(&self.inbox, heartbeat).await
                }

                async fn release_abandoned(&self) -> Result<usize, StoreError> {
                    self.takeover.release_abandoned(self).await
                }

                async fn recorded_consumers(&self) -> Result<Vec<RecordedConsumer>, StoreError> {
                    recorded_consumers::read(&self.inbox).await
                }

                async fn recurring(&self) -> Result<Vec<RecurringRecord>, StoreError> {
                    outbox_recurring::read(&self.inbox).await
                }

                async fn advance_recurring(
                    &self,
                    from: Option<&RecurringRecord>,
                    to: &RecurringRecord,
                    events: &[Event],
                ) -> Result<bool, StoreError> {
                    outbox_recurring::advance(&self.inbox, from, to, events).await
                }

                async fn now(&self) -> Result<OffsetDateTime, StoreError> {
                    outbox_routes::now(self).await
                }

                async fn route(&self, route: &Subscription) -> Result<Option<RouteRecord>, StoreError> {
                    outbox_routes::read(self, route).await
                }

                async fn record_missing(
                    &self,
                    route: &Subscription,
                    since: Option<OffsetDateTime>,
                ) -> Result<(), StoreError> {
                    outbox_routes::record_missing(self, route, since).await
                }

                async fn record_verified(
                    &self,
                    route: &Subscription,
                    time: OffsetDateTime,
                    version: Option<i64>,
                ) -> Result<(), StoreError> {
                    outbox_routes::record_verified(self, route, time, version).await
                }

                async fn revoke_claims(&self, grace: Duration) -> Result<(), StoreError> {
                    outbox_routes::revoke_claims(self, grace).await
                }

                async fn republish(
                    &self,
                    published: RangeInclusive<OffsetDateTime>,
                    limit: usize,
                ) -> Result<usize, StoreError> {
                    outbox_routes::republish(self, published, limit).await
                }

                async fn prune_before(
                    &self,
                    time: OffsetDateTime,
                    age: Duration,
                    limit: usize,
                ) -> Result<usize, StoreError> {
                    self.delete_published(Some(time), age, limit).await
                }
            }
        };
    };
}

/// Implements `OutboxAdmin` for an `OutboxExecutor`.
macro_rules! impl_outbox_admin {
    ($outbox:ty) => {
        const _: () = {
            use aftercommit_core::Message;
            use aftercommit_outbox::admin::{Batch, Group, OutboxEntry, OutboxFilter, SearchPart};
            use $crate::outbox_admin::{self, Action, erasure, scheduled};

            #[async_trait::async_trait]
            impl aftercommit_outbox::OutboxAdmin for $outbox {
                async fn list(
                    &self,
                    filter: &OutboxFilter,
                    limit: usize,
                ) -> Result<Vec<OutboxEntry>, StoreError> {
                    outbox_admin::list(self.database(), filter, limit).await
                }

                async fn list_newest(
                    &self,
                    filter: &OutboxFilter,
                    before: Option<i64>,
                    limit: usize,
                ) -> Result<Vec<OutboxEntry>, StoreError> {
                    outbox_admin::list_newest(self.database(), filter, before, limit).await
                }

                async fn list_scheduled(
                    &self,
                    filter: &OutboxFilter,
                    limit: usize,
                ) -> Result<Vec<OutboxEntry>, StoreError> {
                    scheduled::list(self.database(), filter, limit).await
                }

                async fn show_scheduled(&self, id: &str) -> Result<Option<Message>, StoreError> {
                    scheduled::show(self.database(), id).await
                }

                async fn make_scheduled_due(&self, id: &str) -> Result<(), StoreError> {
                    scheduled::make_due(self, id).await
                }

                async fn cancel_scheduled(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError> {
                    scheduled::cancel(self, batch).await
                }

                async fn scheduled_stats(&self, filter: &OutboxFilter) -> Result<Vec<Group>, StoreError> {
                    scheduled::stats(self.database(), filter).await
                }

                async fn show(&self, id: &str) -> Result<Option<(OutboxEntry, Message)>, StoreError> {
                    outbox_admin::show(self.database(), id).await
                }

                async fn retry(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError> {
                    outbox_admin::change(self, Action::Retry, batch).await
                }

                async fn discard(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError> {
                    outbox_admin::change(self, Action::Discard, batch).await
                }

                async fn discard_pending(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError> {
                    outbox_admin::change(self, Action::DiscardPending, batch).await
                }

                async fn stats(&self, filter: &OutboxFilter) -> Result<Vec<Group>, StoreError> {
                    outbox_admin::stats(self.database(), filter).await
                }

                async fn search(&self, key: &str, after: &str) -> Result<SearchPart, StoreError> {
                    erasure::search(self.database(), key, after).await
                }

                async fn erase(&self, ids: &[String]) -> Result<u64, StoreError> {
                    erasure::delete(self.database(), ids).await
                }

                async fn forget_recurring(&self, name: &str) -> Result<bool, StoreError> {
                    $crate::outbox_recurring::forget(self.database(), name).await
                }
            }
        };
    };
}

/// Implements the conversions between an inbox and its outbox, and their `Debug`. That omits the pool, whose connect options may
/// contain a password.
macro_rules! impl_handles {
    ($inbox:ident, $outbox:ident) => {
        impl aftercommit_outbox::driver::HasOutbox for $inbox {
            type Outbox = $outbox;

            fn outbox(&self) -> $outbox {
                self.outbox()
            }
        }

        impl aftercommit_inbox::driver::store::IntoInbox for $outbox {
            type Inbox = $inbox;

            fn into_inbox(self) -> $inbox {
                self.inbox
            }
        }

        impl std::fmt::Debug for $inbox {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($inbox)).field("options", &self.0.options).finish_non_exhaustive()
            }
        }

        impl std::fmt::Debug for $outbox {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let options = &self.inbox.0.options;
                f.debug_struct(stringify!($outbox)).field("options", options).finish_non_exhaustive()
            }
        }
    };
}

pub(in crate::dialect) use {impl_handles, impl_outbox_admin, impl_outbox_store};
