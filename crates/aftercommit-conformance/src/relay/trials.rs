//! The relay tests, by topic.

mod crash;
mod order;
mod outage;
mod refusal;

use aftercommit_core::BoxError;
use aftercommit_outbox::OutboxStore;
use futures_util::future::BoxFuture;

use super::context::TestContext;
use crate::broker::Ability;

/// A test that is not yet bound to a broker and a database.
pub(crate) struct Case<S: OutboxStore> {
    pub(crate) name: &'static str,
    pub(crate) needs: &'static [Ability],
    /// Whether it needs parallel transactions.
    pub(crate) parallel: bool,
    pub(crate) run: fn(TestContext<S>) -> BoxFuture<'static, Result<(), BoxError>>,
}

/// Lists a topic's tests: `name` or `name [Ability, …]`, followed by `& parallel` if the test needs parallel
/// transactions.
macro_rules! cases {
    ($topic:literal: $($name:ident $([$($need:ident),+])? $(& $parallel:ident)?),+ $(,)?) => {
        pub(super) fn cases<S: aftercommit_outbox::OutboxStore>() -> Vec<super::Case<S>> {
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

const fn given(words: &[&str]) -> bool {
    !words.is_empty()
}

pub(super) fn all<S: OutboxStore>() -> Vec<Case<S>> {
    [order::cases(), refusal::cases(), outage::cases(), crash::cases()].into_iter().flatten().collect()
}
