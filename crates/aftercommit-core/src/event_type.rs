//! The topic, type, version and aggregate of an application's event.

/// States an event's topic, type, schema version and aggregate once, for its producer, bindings and router.
///
/// [`event_type!`](crate::event_type) implements it in one line.
pub trait EventType {
    /// The topic or exchange that it is published to. Events keep their order only within one.
    const TOPIC: &'static str;
    /// The [event type](crate::Message::event_type), which is also the routing key.
    const TYPE: &'static str;
    /// The [schema version](crate::Message::schema_version).
    const VERSION: u32 = 1;

    /// The entity that the event is about, which is also its ordering key. Default: `None`, so the event has no order.
    fn aggregate_id(&self) -> Option<String> {
        None
    }
}

/// Implements [`EventType`]. `version` and `aggregate` are optional, and the aggregate can be anything with `Display`.
///
/// ```
/// use aftercommit_core::{EventType, event_type};
///
/// struct OrderPlaced {
///     id: i64,
/// }
/// event_type!(OrderPlaced, topic: "orders", type: "order.placed", version: 2, aggregate: |order| order.id);
///
/// assert_eq!(OrderPlaced::VERSION, 2);
/// assert_eq!(OrderPlaced { id: 7 }.aggregate_id().as_deref(), Some("7"));
/// ```
#[macro_export]
macro_rules! event_type {
    (
        $event:ty, topic: $topic:expr, type: $type:expr
        $(, version: $version:expr)? $(, aggregate: |$value:pat_param| $aggregate:expr)? $(,)?
    ) => {
        impl $crate::EventType for $event {
            const TOPIC: &'static str = $topic;
            const TYPE: &'static str = $type;
            $(const VERSION: u32 = $version;)?
            $(
                fn aggregate_id(&self) -> ::std::option::Option<::std::string::String> {
                    let $value = self;
                    ::std::option::Option::Some(::std::string::ToString::to_string(&$aggregate))
                }
            )?
        }
    };
}
