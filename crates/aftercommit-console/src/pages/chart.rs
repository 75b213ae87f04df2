//! A consumer's last hour as stacked bars.

use aftercommit_inbox::driver::control::Activity;
use askama::Template;

use crate::format::Number as _;

/// In the units of the template's view box.
const HEIGHT: u64 = 100;
const STEP: u64 = 10;

/// One failure must show beside a million successes.
const MIN_HEIGHT: u64 = 3;

#[derive(Template)]
#[template(path = "chart.html")]
pub(super) struct Chart {
    bars: Vec<Bar>,
    /// Handled, retried and dead-lettered.
    pub(super) totals: [u64; 3],
    peak: u64,
}

struct Bar {
    x: u64,
    title: String,
    /// The class, top and height of each.
    segments: Vec<(&'static str, u64, u64)>,
}

impl Chart {
    pub(super) fn new(activity: &[Activity]) -> Self {
        let sum = |is_included: &dyn Fn(u64) -> bool| {
            let minutes = activity.iter().filter(|it| is_included(it.minutes_ago));
            minutes.fold([0; 3], |[a, b, c], it| [a + it.handled, b + it.retried, c + it.dead_lettered])
        };
        let minutes = Vec::from_iter((0..Activity::MINUTES).map(|age| (age, sum(&|it| it == age))));
        let peak = minutes.iter().map(|(_, counts)| counts.iter().sum()).max().unwrap_or(0);
        let bars = minutes
            .into_iter()
            .filter(|(_, counts)| *counts != [0; 3])
            .map(|(age, counts)| Bar::new(age, counts, peak));
        Self { bars: bars.collect(), totals: sum(&|age| age < Activity::MINUTES), peak }
    }
}

impl Bar {
    fn new(age: u64, counts: [u64; 3], peak: u64) -> Self {
        let (mut top, mut segments) = (HEIGHT, Vec::new());
        for (class, count) in
            ["handled", "retried", "dead"].into_iter().zip(counts).filter(|(_, count)| *count > 0)
        {
            let height = (count * (HEIGHT - 3 * MIN_HEIGHT) / peak).max(MIN_HEIGHT);
            top -= height;
            segments.push((class, top, height));
        }
        let [handled, retried, dead] = counts.map(|count| count.grouped());
        let when = if age == 0 { "This minute".to_owned() } else { format!("{age} min ago") };
        let title = format!("{when}: {handled} handled, {retried} retried, {dead} dead-lettered");
        Self { x: (Activity::MINUTES - 1 - age) * STEP, title, segments }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_added_and_a_single_failure_is_visible() {
        let minute = |age, handled, dead| {
            let mut it = Activity::default();
            (it.minutes_ago, it.handled, it.dead_lettered) = (age, handled, dead);
            it
        };
        let chart = Chart::new(&[
            minute(0, 600_000, 0),
            minute(0, 400_000, 1),
            minute(59, 500_000, 0),
            minute(60, 9, 9),
        ]);
        assert_eq!((chart.totals, chart.peak), ([1_500_000, 0, 1], 1_000_001));
        let bars = Vec::from_iter(chart.bars.into_iter().map(|bar| (bar.x, bar.segments)));
        assert_eq!(bars, [(590, vec![("handled", 10, 90), ("dead", 7, 3)]), (0, vec![("handled", 55, 45)])]);
    }
}
