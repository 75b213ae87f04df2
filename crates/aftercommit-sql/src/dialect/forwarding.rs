//! Trait methods that are the same in every dialect. They are macros because a foreign trait allows no blanket implementation.
//!
//! `async_trait` does not expand a macro inside an `impl`, so a macro that completes one takes the whole block. The names that a
//! dialect's own methods also need, such as `StoreError`, come from the imports of its module.

pub(super) mod outbox;
pub(super) mod producer;

/// Completes an implementation of `InboxStore`.
macro_rules! impl_inbox_store {
    (#[async_trait] impl InboxStore for $inbox:ident { $($own:tt)* }) => {
        const _: () = {
            use aftercommit_inbox::driver::control::ConsumerControl;
            use aftercommit_inbox::driver::dead_letters::FailureAdmin;
            use aftercommit_inbox::driver::failures::FailureStore;
            use aftercommit_inbox::driver::store::SharedState;
            use time::OffsetDateTime;

            #[async_trait]
            impl InboxStore for $inbox {
                $($own)*

                async fn apply_migrations(&self) -> Result<(), StoreError> {
                    self.migrate().await
                }

                fn classify(&self, error: &(dyn std::error::Error + 'static)) -> Option<Fault> {
                    $crate::fault::classify_chain(error, fault::of_returned)
                }

                fn shared_state(&self) -> SharedState {
                    self.0.sharing.consumers.clone()
                }

                fn failure_store(&self) -> Arc<dyn FailureStore> {
                    Arc::new($crate::failures::FailureTables::new(Box::new(self.clone())))
                }

                fn failure_admin(&self) -> Arc<dyn FailureAdmin> {
                    Arc::new($crate::failures::admin::Admin(Box::new(self.clone())))
                }

                fn consumer_control(&self) -> Arc<dyn ConsumerControl> {
                    Arc::new($crate::control::ControlTables(Box::new(self.clone())))
                }

                async fn pruned_through(
                    &self,
                    consumer: &ConsumerName,
                ) -> Result<Option<OffsetDateTime>, StoreError> {
                    $crate::retention::pruned_through(self, consumer).await
                }
            }
        };
    };
}

/// Completes an implementation of `RetentionStore`.
macro_rules! impl_retention_store {
    (#[async_trait] impl RetentionStore for $inbox:ident { $($own:tt)* }) => {
        const _: () = {
            use aftercommit_core::ConsumerName;
            use aftercommit_inbox::driver::retention::{ProgressReport, Recorded, SourceProgress};
            use $crate::progress;

            #[async_trait]
            impl RetentionStore for $inbox {
                $($own)*

                async fn record_progress(&self, report: &ProgressReport) -> Result<Recorded, StoreError> {
                    progress::record(self, report).await
                }

                async fn progress(&self, consumer: &ConsumerName) -> Result<Vec<SourceProgress>, StoreError> {
                    progress::sources(self, consumer.as_str()).await
                }

                async fn forget_progress(
                    &self,
                    consumer: &ConsumerName,
                    broker: &str,
                    source: &str,
                ) -> Result<(), StoreError> {
                    progress::forget(self, consumer, broker, source).await
                }
            }
        };
    };
}

/// Completes an implementation of `LeaseStore`.
macro_rules! impl_lease_store {
    (#[async_trait] impl LeaseStore for $inbox:ident { $($own:tt)* }) => {
        #[async_trait]
        impl LeaseStore for $inbox {
            $($own)*

            async fn look_up(
                &self,
                session: &mut Self::Session,
                request: &aftercommit_inbox::driver::lease::LookupRequest<'_>,
            ) -> Result<aftercommit_inbox::driver::lease::Lookup, StoreError> {
                $crate::verifying::look_up(session, request).await
            }

            async fn record_call(
                &self,
                session: &mut Self::Session,
                consumer: &aftercommit_core::ConsumerName,
                ids: &[&aftercommit_core::MessageId],
                call: &aftercommit_inbox::driver::lease::PastCall,
            ) -> Result<(), StoreError> {
                $crate::verifying::record_call(session, consumer, ids, call).await
            }
        }
    };
}

/// Completes an implementation of `Session`, and implements `Debug`.
macro_rules! impl_session {
    (#[async_trait] impl Session for $session:ident { $($own:tt)* }) => {
        const _: () = {
            use aftercommit_inbox::driver::Failures;
            use aftercommit_inbox::driver::failures::FailureSession;
            use aftercommit_inbox::driver::store::Counters;

            #[async_trait]
            impl Session for $session {
                $($own)*

                fn connection(&mut self) -> &mut Self::Connection {
                    if self.phase == Phase::Proved {
                        self.phase = Phase::Open;
                    }
                    self.conn()
                }

                async fn counters(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<Counters, StoreError> {
                    counters::read(self, consumer, id).await
                }

                async fn read_records(
                    &mut self,
                    consumer: &ConsumerName,
                    ids: &[&MessageId],
                ) -> Result<Vec<InboxRecord>, StoreError> {
                    let is_open = self.phase == Phase::Open;
                    $crate::records::read(self, is_open, consumer, ids).await
                }

                async fn record_failure(
                    &mut self,
                    consumer: &ConsumerName,
                    id: &MessageId,
                    error: &str,
                ) -> Result<Failures, StoreError> {
                    counters::record_failure(self, consumer, id, error).await
                }

                async fn record_first_starts(
                    &mut self,
                    consumer: &ConsumerName,
                    ids: &[&MessageId],
                ) -> Result<Vec<bool>, StoreError> {
                    counters::record_first_starts(self, consumer, ids).await
                }

                async fn forget_starts_of(
                    &mut self,
                    consumer: &ConsumerName,
                    ids: &[&MessageId],
                ) -> Result<(), StoreError> {
                    counters::forget_starts(self, consumer, ids).await
                }

                async fn record_dead_letter(
                    &mut self,
                    consumer: &ConsumerName,
                    id: &MessageId,
                ) -> Result<(), StoreError> {
                    counters::record_dead_letter(self, consumer, id).await
                }

                async fn forget_attempts_of(
                    &mut self,
                    consumer: &ConsumerName,
                    ids: &[&MessageId],
                ) -> Result<(), StoreError> {
                    counters::forget(self, consumer, ids).await
                }

                fn failures(&mut self) -> &mut dyn FailureSession {
                    self
                }
            }

            impl std::fmt::Debug for $session {
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    f.debug_struct(stringify!($session)).field("phase", &self.phase).finish_non_exhaustive()
                }
            }
        };
    };
}

/// Implements `FailureSession` for an `Executor` that has the method `remove_rows`.
macro_rules! impl_failure_session {
    ($session:ty) => {
        const _: () = {
            use aftercommit_inbox::driver::failures::{FailureSession, KeyId, Record, Scope, Transition};
            use $crate::failures::storing;

            #[async_trait::async_trait]
            impl FailureSession for $session {
                async fn store(
                    &mut self,
                    scope: &Scope,
                    record: &Record,
                    row: Option<i64>,
                    transition: &Transition,
                ) -> Result<(), StoreError> {
                    storing::store(self, scope, record, row, transition).await
                }

                async fn contains(&mut self, row: i64) -> Result<bool, StoreError> {
                    storing::contains(self, row).await
                }

                async fn blocked(&mut self, scope: &Scope, keys: &[KeyId]) -> Result<Vec<KeyId>, StoreError> {
                    storing::blocked(self, scope, keys).await
                }

                async fn append(&mut self, scope: &Scope, records: &[Record]) -> Result<bool, StoreError> {
                    storing::append(self, scope, records).await
                }

                async fn remove(&mut self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
                    self.remove_rows(rows).await
                }
            }
        };
    };
}

/// Implements `InboxAdmin` for a `Database`. `$check` checks a role, and `$diagnose` returns its findings.
macro_rules! impl_inbox_admin {
    ($inbox:ty, $check:path, $diagnose:path) => {
        const _: () = {
            use aftercommit_core::{Finding, StoreError};
            use aftercommit_inbox::driver::admin::{InboxEntry, InboxFilter, Role, Summary};
            use $crate::inbox_admin;

            #[async_trait::async_trait]
            impl aftercommit_inbox::driver::InboxAdmin for $inbox {
                async fn check_role(&self, role: Role) -> Result<(), StoreError> {
                    $check(self, role).await
                }

                async fn list(
                    &self,
                    filter: &InboxFilter,
                    limit: usize,
                ) -> Result<Vec<InboxEntry>, StoreError> {
                    inbox_admin::list(self, filter, limit).await
                }

                async fn stats(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
                    inbox_admin::stats(self, consumer).await
                }

                async fn retention_states(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
                    inbox_admin::retention_states(self, consumer).await
                }

                async fn consumers(&self) -> Result<Vec<String>, StoreError> {
                    inbox_admin::consumers(self).await
                }

                async fn diagnose(&self) -> Result<Vec<Finding>, StoreError> {
                    $diagnose(self).await
                }
            }
        };
    };
}

pub(super) use {
    impl_failure_session, impl_inbox_admin, impl_inbox_store, impl_lease_store, impl_retention_store,
    impl_session,
};
