//! The trials, by topic.

mod crash;
mod order;
mod outage;
mod refusal;

use aftercommit_core::BoxError;
use aftercommit_outbox::OutboxStore;
use futures_util::future::BoxFuture;

use super::context::TestContext;
use crate::broker::Ability;

/// One trial before it is bound to a product and a database.
pub(crate) struct Case<S: OutboxStore> {
    pub(crate) name: &'static str,
    pub(crate) needs: &'static [Ability],
    /// Whether it needs transactions that run side by side.
    pub(crate) parallel: bool,
    pub(crate) run: fn(TestContext<S>) -> BoxFuture<'static, Result<(), BoxError>>,
}

/// Lists a topic's trials: `name` or `name [Ability, …]`; `& parallel` after those that need transactions that run side by
/// side.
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
