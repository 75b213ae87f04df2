//! Type erasure for the consumer and the relay, so that each is compiled once and not for each store. It is exempt from semver.

/// Declares a trait for use with `dyn`, together with its only implementation.
///
/// Each method after `forward to` calls its namesake in that trait, and returns its future without boxing it again.
#[doc(hidden)]
#[macro_export]
macro_rules! erased_trait {
    (
        $(#[$doc:meta])*
        trait $name:ident: $bound:ident + $other_bound:ident;
        impl<$($param:ident: $param_bound:path),+> for $implementor:ty {
            $(fn $own:ident $(<$own_life:lifetime>)? ($($args:tt)*) $(-> $result:ty)? $body:block)*
        }
        $(forward to $source:ident { $(
            fn $method:ident $(<$life:lifetime>)? ($this:ident: $receiver:ty $(, $arg:ident: $type:ty)*)
                $(-> $output:ty)?;
        )* })?
    ) => {
        $(#[$doc])*
        pub(crate) trait $name: $bound + $other_bound {
            $(fn $own $(<$own_life>)? ($($args)*) $(-> $result)?;)*
            $($(fn $method $(<$life>)? ($this: $receiver $(, $arg: $type)*) $(-> $output)?;)*)?
        }

        impl<$($param: $param_bound + 'static),+> $name for $implementor {
            $(fn $own $(<$own_life>)? ($($args)*) $(-> $result)? $body)*
            $($(fn $method $(<$life>)? ($this: $receiver $(, $arg: $type)*) $(-> $output)? {
                $source::$method($this $(, $arg)*)
            })*)?
        }
    };
}
