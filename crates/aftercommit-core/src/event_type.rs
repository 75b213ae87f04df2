//! The topic, type and version of an application's event.

/// States an event's topic, type and schema version once, for its producer, bindings and router.
///
/// ```
/// use aftercommit_core::EventType;
///
/// struct OrderPlaced {
///     order_id: i64,
/// }
///
/// impl EventType for OrderPlaced {
///     const TOPIC: &str = "orders";
///     const TYPE: &str = "order.placed";
/// }
/// ```
pub trait EventType {
    /// The topic or exchange that it is published to. Events keep their order only within one.
    const TOPIC: &'static str;
    /// The [event type](crate::Message::event_type), which is also the routing key.
    const TYPE: &'static str;
    /// The [schema version](crate::Message::schema_version).
    const VERSION: u32 = 1;
}
