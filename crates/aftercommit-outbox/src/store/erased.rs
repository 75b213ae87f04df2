//! The relay's calls of a store, without the store's type, so that the relay is compiled once and not for each store.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::facts::RelayHeartbeat;
use aftercommit_core::{BoxFuture, StoreError, erased_trait};

use super::{Backlog, ClaimRequest, Claimed, OutboxStore, Token, Unsent};
use crate::relay::running::WakeHandle;
use crate::routes::RouteStore;

type Call<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

erased_trait! {
    /// An [`OutboxStore`] without its type.
    trait AnyOutbox: Send + Sync;
    impl<S: OutboxStore> for S {}
    forward to OutboxStore {
        fn product(self: &Self) -> &'static str;
        fn route_store(self: &Self) -> Option<Arc<dyn RouteStore>>;
        fn forward_wake_ups(self: &Self, relay: WakeHandle) -> BoxFuture<'_, ()>;
        fn check(self: &Self) -> Call<'_, ()>;
        fn claim<'a>(self: &'a Self, token: &'a Token, lease: Duration, wanted: &'a ClaimRequest<'a>)
            -> Call<'a, Vec<Claimed>>;
        fn renew<'a>(self: &'a Self, token: &'a Token, ids: &'a [&'a str], lease: Duration) -> Call<'a, usize>;
        fn complete<'a>(self: &'a Self, token: &'a Token, ids: &'a [&'a str]) -> Call<'a, usize>;
        fn put_back<'a>(self: &'a Self, token: &'a Token, events: &'a [Unsent]) -> Call<'a, usize>;
        fn prune(self: &Self, age: Duration, max: usize) -> Call<'_, usize>;
        fn backlog(self: &Self) -> Call<'_, Backlog>;
        fn check_scheduled(self: &Self) -> Call<'_, ()>;
        fn record_heartbeat<'a>(self: &'a Self, heartbeat: &'a RelayHeartbeat) -> Call<'a, ()>;
        fn last_relay(self: &Self) -> Call<'_, Option<RelayHeartbeat>>;
        fn running_relays(self: &Self) -> Call<'_, Vec<RelayHeartbeat>>;
    }
}
