//! Runs one test body on several databases or brokers.

/// Declares a module for each fixture, with a test for each listed function of the calling module.
///
/// The block runs one function on one fixture. The fixtures and the block are evaluated inside the new module.
#[macro_export]
macro_rules! test_modules {
    (#[$attribute:meta] $tests:tt in { $($module:ident: $setup:expr,)+ } |$test:ident, $fixture:ident| $run:block) => {
        $($crate::test_modules!(@ $attribute, $tests, $module, $setup, $test, $fixture, $run);)+
    };
    (@ $attribute:meta, [$($name:ident),+ $(,)?], $module:ident, $setup:expr, $test:ident, $fixture:ident, $run:block) => {
        mod $module {
            $(#[$attribute]
            async fn $name() {
                let $test = super::$name;
                let $fixture = $setup;
                $run
            })+
        }
    };
}
