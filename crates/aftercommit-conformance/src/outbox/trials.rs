//! The outbox tests, by topic.

mod admin;
mod append;
mod claim;
mod order;
mod settle;

use aftercommit_core::BoxError;
use aftercommit_outbox::OutboxStore;
use futures_util::future::BoxFuture;

use super::context::TestContext;

/// A test that is not yet bound to a fixture.
pub(crate) struct Case<S: OutboxStore> {
    pub(crate) name: &'static str,
    /// Whether it needs parallel transactions.
    pub(crate) parallel: bool,
    pub(crate) run: fn(TestContext<S>) -> BoxFuture<'static, Result<(), BoxError>>,
}

/// Lists a topic's tests: `name`, or `name & parallel` if the test needs parallel transactions.
macro_rules! cases {
    ($topic:literal: $($name:ident $(& $parallel:ident)?),+ $(,)?) => {
        pub(super) fn cases<S: aftercommit_outbox::OutboxStore>() -> Vec<super::Case<S>> {
            vec![$(super::Case {
                name: concat!($topic, "::", stringify!($name)),
                parallel: super::given(&[$(stringify!($parallel))?]),
                run: |ctx| Box::pin($name(ctx)),
            }),+]
        }
    };
}
use cases;

const fn given(words: &[&str]) -> bool {
    !words.is_empty()
}

pub(super) fn all<S: OutboxStore>() -> impl Iterator<Item = Case<S>> {
    [admin::cases(), append::cases(), claim::cases(), order::cases(), settle::cases()].into_iter().flatten()
}
