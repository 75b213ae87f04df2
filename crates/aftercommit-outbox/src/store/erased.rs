//! The relay's calls of a store, without the store's type, so that the relay is compiled once and not for each store.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::facts::RelayHeartbeat;
use aftercommit_core::{BoxFuture, StoreError};

use super::{Backlog, ClaimRequest, Claimed, OutboxStore, Token, Unsent};
use crate::relay::running::WakeHandle;
use crate::routes::RouteStore;

/// Forwards the store's own futures, which are already boxed.
macro_rules! erase {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)+) => {
        pub(crate) trait AnyOutbox: Send + Sync {
            fn product(&self) -> &'static str;

            fn route_store(&self) -> Option<Arc<dyn RouteStore>>;

            fn forward_wake_ups(&self, relay: WakeHandle) -> BoxFuture<'_, ()>;

            $(fn $name<'a>(&'a self $(, $argument: $type)*) -> BoxFuture<'a, Result<$output, StoreError>>;)+
        }

        impl<S: OutboxStore> AnyOutbox for S {
            fn product(&self) -> &'static str {
                OutboxStore::product(self)
            }

            fn route_store(&self) -> Option<Arc<dyn RouteStore>> {
                OutboxStore::route_store(self)
            }

            fn forward_wake_ups(&self, relay: WakeHandle) -> BoxFuture<'_, ()> {
                OutboxStore::forward_wake_ups(self, relay)
            }

            $(fn $name<'a>(&'a self $(, $argument: $type)*) -> BoxFuture<'a, Result<$output, StoreError>> {
                OutboxStore::$name(self $(, $argument)*)
            })+
        }
    };
}

erase! {
    fn check() -> ();
    fn claim(token: &'a Token, lease: Duration, wanted: &'a ClaimRequest<'a>) -> Vec<Claimed>;
    fn renew(token: &'a Token, ids: &'a [&'a str], lease: Duration) -> usize;
    fn complete(token: &'a Token, ids: &'a [&'a str]) -> usize;
    fn put_back(token: &'a Token, events: &'a [Unsent]) -> usize;
    fn prune(age: Duration, max: usize) -> usize;
    fn backlog() -> Backlog;
    fn check_scheduled() -> ();
    fn record_heartbeat(heartbeat: &'a RelayHeartbeat) -> ();
    fn running_relays() -> Vec<RelayHeartbeat>;
}
