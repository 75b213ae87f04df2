//! Reads this process's metrics in the Prometheus text format.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

static RECORDER: LazyLock<PrometheusHandle> = LazyLock::new(|| {
    // One bucket is cheaper to render than the default quantiles.
    let builder = PrometheusBuilder::new().set_buckets(&[1.0]).expect("a bucket");
    builder.install_recorder().expect("the only recorder of this process")
});

/// A snapshot of all metrics.
#[derive(Debug)]
pub struct Metrics(String);

impl Metrics {
    /// Installs the recorder, once. Consumers that were started earlier are not recorded.
    pub fn install() {
        LazyLock::force(&RECORDER);
    }

    /// Takes a snapshot.
    #[must_use]
    pub fn read() -> Self {
        Self(RECORDER.render())
    }

    /// The counter `name` of a consumer, with the value `label` in one of its labels unless that is empty.
    #[must_use]
    pub fn count(&self, consumer: &str, name: &str, label: &str) -> u64 {
        let has = |labels: &str, value: &str| labels.contains(&format!("=\"{value}\""));
        let samples =
            self.0.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once(' '));
        let found =
            samples.filter(|(labels, _)| has(labels, consumer) && (label.is_empty() || has(labels, label)));
        found.map(|(_, value)| value.parse::<u64>().expect("a counter")).sum()
    }

    /// The name and labels of every series.
    #[must_use]
    pub fn series(&self) -> BTreeSet<String> {
        let samples = self.0.lines().filter(|line| !line.starts_with('#'));
        samples.filter_map(|line| Some(line.rsplit_once(' ')?.0.to_owned())).collect()
    }
}
