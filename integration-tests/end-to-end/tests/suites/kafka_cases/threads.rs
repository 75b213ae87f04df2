//! The threads of this process that belong to a source.

use std::fs;
use std::time::Duration;

use aftercommit_end_to_end::until::until_true;

/// The number of source threads for a topic.
pub(crate) fn of(topic: &str) -> usize {
    let expected = [format!("kafka {topic}"), format!("kafka {topic} commit")];
    // Linux truncates thread names.
    let expected = expected.map(|name| name.chars().take(15).collect::<String>());
    let tasks = fs::read_dir("/proc/self/task").expect("the process's threads");
    let names = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
    names.filter(|name| expected.iter().any(|expected| expected == name.trim_end())).count()
}

pub(crate) async fn until_gone(topic: &str, within: Duration) {
    until_true(&format!("the threads of {topic} exit"), within, || of(topic) == 0).await;
}
