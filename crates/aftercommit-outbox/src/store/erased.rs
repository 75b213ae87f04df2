//! The relay's calls of a store, without the store's type, so that the relay is compiled once and not for each store.

use std::ops::RangeInclusive;
use std::time::Duration;

use aftercommit_core::driver::facts::{RecurringRecord, RelayHeartbeat};
use aftercommit_core::{BoxFuture, StoreError, Subscription, erased_trait};
use time::OffsetDateTime;

use super::{Backlog, ClaimRequest, Claimed, OutboxStore, Token, Unsent};
use crate::event::Event;
use crate::moves::{MoveTarget, Moved};
use crate::relay::running::WakeHandle;
use crate::routes::{RecordedConsumer, RouteRecord};

type Call<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

erased_trait! {
    /// An [`OutboxStore`] without its type.
    trait AnyOutbox: Send + Sync;
    impl<S: OutboxStore> for S {}
    forward to OutboxStore {
        fn product(self: &Self) -> &'static str;
        fn forward_wake_ups(self: &Self, relay: WakeHandle) -> BoxFuture<'_, ()>;
        fn check(self: &Self) -> Call<'_, ()>;
        fn claim<'a>(self: &'a Self, token: &'a Token, lease: Duration, wanted: &'a ClaimRequest<'a>)
            -> Call<'a, Vec<Claimed>>;
        fn move_to_queues<'a>(self: &'a Self, target: &'a MoveTarget, wanted: &'a ClaimRequest<'a>) -> Call<'a, Option<Moved>>;
        fn release_abandoned(self: &Self) -> Call<'_, usize>;
        fn renew<'a>(self: &'a Self, token: &'a Token, ids: &'a [&'a str], lease: Duration) -> Call<'a, usize>;
        fn complete<'a>(self: &'a Self, token: &'a Token, ids: &'a [&'a str]) -> Call<'a, usize>;
        fn put_back<'a>(self: &'a Self, token: &'a Token, events: &'a [Unsent]) -> Call<'a, usize>;
        fn prune(self: &Self, age: Duration, max: usize) -> Call<'_, usize>;
        fn backlog(self: &Self) -> Call<'_, Backlog>;
        fn record_heartbeat<'a>(self: &'a Self, heartbeat: &'a RelayHeartbeat) -> Call<'a, ()>;
        fn last_relay(self: &Self) -> Call<'_, Option<RelayHeartbeat>>;
        fn running_relays(self: &Self) -> Call<'_, Vec<RelayHeartbeat>>;
        fn recorded_consumers(self: &Self) -> Call<'_, Vec<RecordedConsumer>>;
        fn recurring(self: &Self) -> Call<'_, Vec<RecurringRecord>>;
        fn advance_recurring<'a>(self: &'a Self, from: Option<&'a RecurringRecord>, to: &'a RecurringRecord, events: &'a [Event])
            -> Call<'a, bool>;
        fn now(self: &Self) -> Call<'_, OffsetDateTime>;
        fn route<'a>(self: &'a Self, route: &'a Subscription) -> Call<'a, Option<RouteRecord>>;
        fn record_missing<'a>(self: &'a Self, route: &'a Subscription, since: Option<OffsetDateTime>) -> Call<'a, ()>;
        fn record_verified<'a>(self: &'a Self, route: &'a Subscription, time: OffsetDateTime, version: Option<i64>)
            -> Call<'a, ()>;
        fn revoke_claims(self: &Self, grace: Duration) -> Call<'_, ()>;
        fn republish(self: &Self, published: RangeInclusive<OffsetDateTime>, limit: usize) -> Call<'_, usize>;
        fn prune_before(self: &Self, time: OffsetDateTime, age: Duration, limit: usize) -> Call<'_, usize>;
    }
}
