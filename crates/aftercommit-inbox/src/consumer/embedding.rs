//! What a service and the `aftercommit` program set on a consumer beyond its public settings.

use aftercommit_core::RouteSummary;

use crate::consumer::Consumer;
use crate::retention::{Pruning, Retention};
use crate::scheduler::breaker::Selection;
use crate::store::InboxStore;

impl<S: InboxStore> Consumer<S> {
    /// Returns its handler's [routes](crate::Handler::routes).
    #[doc(hidden)]
    #[must_use]
    pub fn routes(&self) -> Vec<RouteSummary> {
        self.mode.routes().unwrap_or_default()
    }

    /// Returns whether it derives a retention, or `None` if that is left to the default.
    #[doc(hidden)]
    #[must_use]
    pub const fn stated_pruning(&self) -> Option<bool> {
        match self.settings.pruning {
            _ if self.retention.is_some() => Some(false),
            Pruning::Unstated => None,
            Pruning::Disabled => Some(false),
            Pruning::Enabled | Pruning::Derived => Some(true),
        }
    }

    /// Sets the retention that its service has derived from all sources of its inbox. With `None`, no retention is safe.
    #[doc(hidden)]
    #[must_use]
    pub const fn derived_retention(mut self, retention: Option<Retention>) -> Self {
        self.retention = retention;
        self.settings.pruning = Pruning::Derived;
        self
    }

    /// Makes it [declare](Self::declare_when_missing) its subscription, unless it states otherwise.
    #[doc(hidden)]
    #[must_use]
    pub fn declare_by_default(mut self) -> Self {
        self.settings.declares_when_missing.get_or_insert(true);
        self
    }

    /// Says where its converter reads a message's type. The database records the text.
    #[doc(hidden)]
    #[must_use]
    pub fn describe_types(mut self, text: String) -> Self {
        self.settings.type_rule = Some(text);
        self
    }

    /// States whether messages without a key [run one at a time](Self::ordered_keyless), whatever its deployment has recorded.
    #[doc(hidden)]
    #[must_use]
    pub const fn stated_keyless_order(mut self, is_ordered: bool) -> Self {
        self.settings.ordered_keyless = Some(is_ordered);
        self
    }

    /// Applies the circuit breaker to every failure of a message that has a key. Messages without one keep the current selection,
    /// because one bad message among them would look like an outage and stop their whole source.
    #[doc(hidden)]
    #[must_use]
    pub const fn circuit_breaker_for_keys(mut self) -> Self {
        self.settings.breaker.keyless = self.settings.breaker.selection;
        self.settings.breaker.selection = Selection::All;
        self
    }
}
