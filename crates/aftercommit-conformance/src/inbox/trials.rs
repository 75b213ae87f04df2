//! The inbox tests, by topic.

mod batch;
mod breaker;
mod converters;
mod crash;
mod existing;
mod failure;
mod foreign;
mod ids;
mod keys;
mod lease;
mod once;
mod outage;
mod pacing;
mod parallel;
mod pause;
mod retention;
mod retry;
mod shutdown;
mod switch;
mod takeover;

use futures_util::future::BoxFuture;

use aftercommit_core::{BoxError, HeaderValue, Message};
use aftercommit_inbox::{InboxAdmin, InboxStore, LeaseStore};

use super::context::{TOPIC, TestContext, id, message};
use crate::broker::Ability;

/// A test that is not yet bound to a broker and a database.
pub(crate) struct Case<S: InboxStore> {
    pub(crate) name: &'static str,
    pub(crate) needs: &'static [Ability],
    /// Whether it needs parallel transactions.
    pub(crate) parallel: bool,
    pub(crate) run: fn(TestContext<S>) -> BoxFuture<'static, Result<(), BoxError>>,
}

const fn given(words: &[&str]) -> bool {
    !words.is_empty()
}

/// Lists a topic's tests: `name` or `name [Ability, …]`, followed by `& parallel` if the test needs parallel
/// transactions. `where Trait` after the topic adds a bound on the store.
macro_rules! cases {
    ($topic:literal $(where $bound:ident)?: $($name:ident $([$($need:ident),+])? $(& $parallel:ident)?),+ $(,)?) => {
        pub(super) fn cases<S: aftercommit_inbox::InboxStore $(+ $bound)?>() -> Vec<super::Case<S>> {
            vec![$(super::Case {
                name: concat!($topic, "::", stringify!($name)),
                needs: &[$($(crate::broker::Ability::$need),+)?],
                parallel: super::given(&[$(stringify!($parallel))?]),
                run: |ctx| Box::pin($name(ctx)),
            }),+]
        }
    };
}
use cases;

pub(super) fn all<S: InboxStore>() -> Vec<Case<S>> {
    let topics = [
        once::cases(),
        ids::cases(),
        existing::cases(),
        failure::cases(),
        batch::cases(),
        foreign::cases(),
        retry::cases(),
        keys::cases(),
        converters::cases(),
        crash::cases(),
        parallel::cases(),
        outage::cases(),
        shutdown::cases(),
        breaker::cases(),
        pacing::cases(),
    ];
    topics.into_iter().flatten().collect()
}

/// A store with lease mode and retention.
pub(crate) trait FullStore: LeaseStore + InboxAdmin + Clone {}

impl<S: LeaseStore + InboxAdmin + Clone> FullStore for S {}

pub(super) fn lease_and_retention<S: FullStore>() -> Vec<Case<S>> {
    [lease::cases(), takeover::cases(), retention::cases(), pause::cases()].into_iter().flatten().collect()
}

pub(super) fn with_stored_failures<S: FullStore>() -> Vec<Case<S>> {
    [all(), lease_and_retention(), switch::cases()].into_iter().flatten().collect()
}

/// A header as text, or an empty string if it is missing.
fn text(message: &Message, name: &str) -> String {
    message.headers.get(name).and_then(HeaderValue::as_str).unwrap_or_default().to_owned()
}
