//! Compares a figure with its limit, and rounds it without changing the outcome.

use super::Unit;

/// A limit on a figure, if there is one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Threshold {
    limit: Option<f64>,
    is_maximum: bool,
}

impl Threshold {
    pub(super) const NONE: Self = Self { limit: None, is_maximum: false };

    /// Rates have a minimum; times and sizes have a maximum.
    pub(super) const fn new(limit: Option<f64>, unit: Unit) -> Self {
        Self { limit, is_maximum: !matches!(unit, Unit::PerSecond) }
    }

    pub(super) fn is_missed_by(self, value: f64) -> bool {
        let meets = |limit| if self.is_maximum { value <= limit } else { value >= limit };
        !self.limit.is_none_or(meets)
    }

    /// Rounds to the nearest value, except that a miss is never rounded onto the limit.
    pub(super) fn round(self, value: f64, decimals: u8) -> f64 {
        let scale = 10_f64.powi(decimals.into());
        let nearest = (value * scale).round();
        let hides_miss = self.is_missed_by(value) && !self.is_missed_by(nearest / scale);
        let step = if self.is_maximum { 1.0 } else { -1.0 };
        (if hides_miss { nearest + step } else { nearest }) / scale
    }

    /// Such as `≥0.9`.
    pub(super) fn text(self) -> Option<String> {
        self.limit.map(|limit| format!("{}{limit}", if self.is_maximum { "≤" } else { "≥" }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn miss_is_never_rounded_onto_the_limit() {
        let minimum = Threshold::new(Some(0.8), Unit::PerSecond);
        assert_eq!([0.786, 0.799, 0.8, 0.804].map(|value| minimum.round(value, 2)), [0.79, 0.79, 0.8, 0.8]);
        let maximum = Threshold::new(Some(1.2), Unit::Milliseconds);
        assert_eq!([1.199, 1.201].map(|value| maximum.round(value, 2)), [1.2, 1.21]);
    }
}
