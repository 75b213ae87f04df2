//! What a handler tells its consumer about a route.

/// One route of a handler that selects by event type. A start compares it with the subscriptions and with earlier deployments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RouteSummary {
    /// The type that it names, or `None` if it takes all other types.
    pub event_type: Option<String>,
    /// The [topic](crate::EventType::TOPIC) of that type, if it has one.
    pub topic: Option<&'static str>,
    /// Whether its messages are only acknowledged.
    pub is_ignored: bool,
    /// The paths of its functions. Empty for a config file.
    pub functions: Vec<&'static str>,
}

impl RouteSummary {
    /// Describes a route without a topic or functions.
    #[must_use]
    pub fn new(event_type: Option<&str>, is_ignored: bool) -> Self {
        Self { event_type: event_type.map(str::to_owned), is_ignored, ..Self::default() }
    }

    /// Returns its type, unless it has none or ignores it.
    #[must_use]
    pub fn handled_type(&self) -> Option<&str> {
        self.event_type.as_deref().filter(|_| !self.is_ignored)
    }
}
