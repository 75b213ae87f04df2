//! Implements a store trait for a decorator.

/// Implements a trait with the items in the braces, and with the listed methods, which call those of `target`.
macro_rules! forward {
    (
        [$($head:tt)+] { $($items:tt)* }
        to $target:expr;
        $(fn $name:ident(&$($receiver:ident)+) $(-> $output:ty)?;)*
        $(
            async fn $async_name:ident(&$($async_receiver:ident)+ $(, $arg:ident: $type:ty)* $(,)?)
            $(-> $async_output:ty)?;
        )*
    ) => {
        #[async_trait::async_trait]
        $($head)+ {
            $($items)*
            $(fn $name(&$($receiver)+) $(-> $output)? {
                $target.$name()
            })*
            $(async fn $async_name(&$($async_receiver)+ $(, $arg: $type)*) $(-> $async_output)? {
                $target.$async_name($($arg),*).await
            })*
        }
    };
}
pub(crate) use forward;
