//! Macros that implement a trait by calling the same methods of another value.

/// Implements the listed `&self` methods by calling those of `target`. The items in the braces are copied as they are.
/// `name: Type => method` passes `name.method()`.
macro_rules! forward {
    (
        [$($head:tt)+] to |$this:ident| $target:expr, { $($items:tt)* }
        $(fn $name:ident($($arg:ident: $type:ty),*) -> $output:ty;)*
        $(async fn $async_name:ident($($async_arg:ident: $async_type:ty $(=> $convert:ident)?),*) -> $async_output:ty;)*
    ) => {
        #[warn(clippy::missing_trait_methods, reason = "a default method would replace the one under test")]
        #[async_trait::async_trait]
        $($head)+ {
            $($items)*
            $(fn $name(&self, $($arg: $type),*) -> $output {
                let $this = self;
                $target.$name($($arg),*)
            })*
            $(async fn $async_name(&self, $($async_arg: $async_type),*) -> $async_output {
                let $this = self;
                $target.$async_name($($async_arg $(.$convert())?),*).await
            })*
        }
    };
}

/// Implements a store trait twice: for the `Adapter<S>` in scope, which converts the arguments for its store, and for the
/// type that holds that adapter as a trait object.
macro_rules! erase {
    (
        $trait:ident for Adapter $adapter_items:tt and $any:ident to |$this:ident| $target:expr, $any_items:tt
        $(fn $name:ident $args:tt -> $output:ty;)*
        $(async fn $async_name:ident($($arg:ident: $type:ty $(=> $convert:ident)?),*) -> $async_output:ty;)*
    ) => {
        forward! {
            [impl<S: $trait> $trait for Adapter<S>] to |this| this.0, $adapter_items
            $(fn $name $args -> $output;)*
            $(async fn $async_name($($arg: $type $(=> $convert)?),*) -> $async_output;)*
        }
        forward! {
            [impl $trait for $any] to |$this| $target, $any_items
            $(fn $name $args -> $output;)*
            $(async fn $async_name($($arg: $type),*) -> $async_output;)*
        }
    };
}
