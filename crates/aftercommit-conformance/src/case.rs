//! Lists a suite's tests and binds them to a fixture.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::support::TestResult;
use crate::trial::{Absent, Trial};

/// A test that is not yet bound to a fixture. It takes a `T` and needs abilities of type `A`.
pub(crate) struct Case<T, A: 'static> {
    pub(crate) name: &'static str,
    pub(crate) needs: &'static [A],
    pub(crate) run: fn(T) -> BoxFuture<'static, TestResult>,
}

impl<T: 'static, A: Debug + PartialEq + Sync> Case<T, A> {
    /// Creates the test, skipped if it needs an ability in `absent`. `run` sets up, runs the case and cleans up.
    pub(crate) fn bind<F: ?Sized + Send + Sync + 'static, R: Future<Output = TestResult> + Send + 'static>(
        self,
        fixture: &Arc<F>,
        timeout: Duration,
        absent: &[(A, &str)],
        run: impl Fn(Arc<F>, Arc<Self>) -> R + Send + Sync + 'static,
    ) -> Trial {
        let missing = absent.iter().find(|(ability, _)| self.needs.contains(ability));
        let (name, case, fixture) = (self.name, Arc::new(self), Arc::clone(fixture));
        let body =
            move || -> BoxFuture<'static, _> { Box::pin(run(Arc::clone(&fixture), Arc::clone(&case))) };
        let trial = Trial::new(name, timeout, Arc::new(body));
        match missing {
            Some((ability, reason)) => {
                trial.without(Absent { what: format!("{ability:?}"), reason: (*reason).to_owned() })
            }
            None => trial,
        }
    }
}

/// Lists a topic's tests: `name` or `name [Ability, …]`. The suite's `Case` and `Ability` must be in scope.
///
/// After `"topic" with Context`, each test receives the result of `Context::open` instead of the sandbox.
macro_rules! cases {
    (
        $(<$store:ident: $bound:ident>)? $topic:literal with $context:ident:
        $($name:ident $([$($need:ident),+])?),+ $(,)?
    ) => {
        pub(super) fn cases$(<$store: $bound>)?() -> Vec<Case$(<$store>)?> {
            vec![$(Case {
                name: concat!($topic, "::", stringify!($name)),
                needs: &[$($(Ability::$need),+)?],
                run: |sandbox| Box::pin(async move { $name($context::open(sandbox).await?).await }),
            }),+]
        }
    };
    ($(<$store:ident: $bound:ident>)? $topic:literal: $($name:ident $([$($need:ident),+])?),+ $(,)?) => {
        pub(super) fn cases$(<$store: $bound>)?() -> Vec<Case$(<$store>)?> {
            vec![$(Case {
                name: concat!($topic, "::", stringify!($name)),
                needs: &[$($(Ability::$need),+)?],
                run: |input| Box::pin($name(input)),
            }),+]
        }
    };
}
pub(crate) use cases;

/// Declares a suite's `Broken` enum together with the list of its variants.
macro_rules! defects {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// The defect to introduce.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Broken {
            $($(#[$doc])* $name,)+
        }

        impl Broken {
            /// Every defect.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];
        }
    };
}
pub(crate) use defects;
