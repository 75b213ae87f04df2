//! Lists the tests of the suites that need both a broker and a database.

use std::sync::Arc;

use crate::broker::{Ability, BrokerFixture};
use crate::case;
use crate::support::TestResult;
use crate::trial::{Absent, Trial};

/// A test that is not yet bound to a broker and a database.
pub(crate) struct Case<T> {
    pub(crate) test: case::Case<T, Ability>,
    /// Whether it needs parallel transactions.
    pub(crate) parallel: bool,
}

impl<T: 'static> Case<T> {
    /// Creates the test, skipped if it needs an ability that the broker lacks, or more than `one_writer`.
    pub(crate) fn bind<R: Future<Output = TestResult> + Send + 'static>(
        self,
        broker: &Arc<dyn BrokerFixture>,
        one_writer: Option<&str>,
        run: impl Fn(Arc<dyn BrokerFixture>, Arc<case::Case<T, Ability>>) -> R + Send + Sync + 'static,
    ) -> Trial {
        let trial = self.test.bind(broker, broker.deadline(), &broker.absent(), run);
        match one_writer.filter(|_| self.parallel && trial.absent().is_none()) {
            Some(reason) => {
                trial.without(Absent { what: "parallel transactions".into(), reason: reason.to_owned() })
            }
            None => trial,
        }
    }
}

pub(crate) const fn is_present(marker: &[&str]) -> bool {
    !marker.is_empty()
}

/// Lists a topic's tests, for stores with the given bound: `name` or `name [Ability, …]`, followed by `& parallel` if the test needs
/// parallel transactions. The suite's `TestContext` must be in scope.
macro_rules! cases {
    ($topic:literal where $bound:ident: $($name:ident $([$($need:ident),+])? $(& $parallel:ident)?),+ $(,)?) => {
        pub(super) fn cases<S: $bound>() -> Vec<crate::inbox::case::Case<TestContext<S>>> {
            vec![$(crate::inbox::case::Case {
                test: crate::case::Case {
                    name: concat!($topic, "::", stringify!($name)),
                    needs: &[$($(crate::broker::Ability::$need),+)?],
                    run: |ctx| Box::pin($name(ctx)),
                },
                parallel: crate::inbox::case::is_present(&[$(stringify!($parallel))?]),
            }),+]
        }
    };
}
pub(crate) use cases;
