//! The kinds of lane.

/// Which events a lane claims. Retries have their own lane so that many of them cannot delay fresh events.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LaneKind {
    /// Events that were never refused.
    Fresh,
    /// Events that were refused before.
    Retry,
    All,
}
