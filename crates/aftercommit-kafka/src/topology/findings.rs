//! Findings about topic and broker settings that can lose or repeat messages.

use std::time::Duration;

use aftercommit_core::{Finding, Subscription};

use super::settings::Settings;

const DAY: i64 = 24 * 3600 * 1000;
/// The time in milliseconds that stopping, starting and rejoining the group can take.
const RESTART: i64 = 60_000;
/// Headroom for the diagnostic headers of a dead letter.
const DIAGNOSTICS: i64 = 16 * 1024;

/// The settings with which the source topic deletes unread messages.
pub(super) fn drops(subscription: &Subscription, place: &str, settings: &Settings) -> Vec<Finding> {
    let mut found = Vec::new();
    if settings.is_compacted() {
        let what = "the topic is compacted: older messages of a key are deleted, even if unread";
        let fix = "set cleanup.policy=delete";
        found.push(Finding::drops_messages(subscription, "compaction", place, what, fix));
    }
    if !settings.has_policy("delete") {
        return found;
    }
    if let Some(bytes) = settings.retention_bytes() {
        let what = format!("retention.bytes is {bytes}: a lagging consumer can lose unread messages");
        let fix = "set retention.bytes=-1 and limit retention by time";
        found.push(Finding::drops_messages(subscription, "retention.bytes", place, what, fix));
    }
    let minimum = millis(Finding::MIN_EXPIRY);
    if let Some(kept) = settings.retention().filter(|kept| *kept < minimum) {
        let what = format!("messages are kept for {} only: any still unread by then are lost", time(kept));
        let fix = format!("set retention.ms to at least {minimum}");
        found.push(Finding::drops_messages(subscription, "retention.ms", place, what, fix));
    }
    found
}

/// The other findings for the source topic.
pub(super) fn source(place: &str, replicas: usize, settings: &Settings, window: Duration) -> Vec<Finding> {
    let mut found = Vec::new();
    let window = millis(window);
    let retention = settings.retention();
    let is_known = settings.has_policy("delete") && settings.number("retention.ms").is_some();
    if is_known && retention.is_none_or(|millis| millis > window) {
        let kept =
            retention.map_or_else(|| "indefinitely".to_owned(), |millis| format!("for {}", time(millis)));
        let what = format!(
            "messages are kept {kept}: if inbox records are pruned after {}, older messages are processed again \
             when offsets are reset or lost",
            time(window)
        );
        let fix = "raise the inbox retention (without one, dedup_window in the URL), or lower retention.ms";
        found.push(Finding::warn(place, what, fix));
    }
    found.extend(durability(place, replicas, settings));
    found
}

/// Refuses a retry tier whose messages, which are due after `delay`, can expire during a graceful restart.
pub(super) fn short_retention(place: &str, settings: &Settings, delay: Duration) -> Option<Finding> {
    let needed = millis(delay).saturating_add(RESTART);
    let kept = settings.retention().filter(|kept| *kept < needed && settings.has_policy("delete"))?;
    let what = format!("retention.ms is {kept}: unread messages can be deleted during a restart");
    let fix = format!("set retention.ms to at least {needed}, or add accept_short_retention=true to the URL");
    Some(Finding::refuse(place, what, fix))
}

pub(super) fn unreadable(place: &str, reason: &str) -> Finding {
    let what = format!(
        "its settings cannot be read ({reason}): a retention, size or replication limit that loses messages would not be noticed"
    );
    Finding::unchecked(
        place,
        what,
        "allow this user DescribeConfigs on the topic, if the service supports that request",
    )
}

pub(super) fn unreadable_broker(reason: &str) -> Finding {
    let what = format!(
        "their settings cannot be read ({reason}): an idle group's offsets may expire while the topic still has its messages"
    );
    Finding::unchecked(
        "the brokers",
        what,
        "allow this user DescribeConfigs on the cluster, if the service supports that request",
    )
}

pub(super) fn leaderless(place: &str) -> Finding {
    let what = "a partition has no leader: its messages can be neither published nor consumed";
    Finding::warn(place, what, "start a broker that has an in-sync replica of it")
}

pub(super) fn starts_at_end(place: &str) -> Finding {
    let what =
        "with start=latest, a group whose offsets have expired or were deleted skips every unread message";
    Finding::risk(
        place,
        what,
        "remove start=latest from the URL once the group has started; start_at_new_messages has no such risk",
    )
}

/// Warns if an idle group's offsets expire before the topic's records.
pub(super) fn offsets(place: &str, topic: &Settings, broker: &Settings) -> Option<Finding> {
    let minutes = broker.number("offsets.retention.minutes")?;
    let kept = minutes.saturating_mul(60_000);
    let is_longer = match topic.number("retention.ms")? {
        retention if retention < 0 => true,
        retention => retention > kept,
    };
    is_longer.then(|| {
        let what = format!(
            "the offsets of a group that is inactive for {} expire (the broker's offsets.retention.minutes), but \
             messages are kept longer: they are redelivered, and the inbox must still deduplicate them",
            time(kept)
        );
        Finding::warn(place, what, "set offsets.retention.minutes to more than the topic's retention")
    })
}

/// Whether expired offsets would redeliver messages that the inbox has pruned.
pub(super) fn replay(place: &str, topic: &Settings, broker: &Settings, inbox: Duration) -> Option<Finding> {
    let minutes = u64::try_from(broker.number("offsets.retention.minutes")?).ok()?;
    let millis = u64::try_from(topic.number("retention.ms")?).ok().filter(|_| topic.only_deletes());
    let kept = millis.map_or(Duration::MAX, Duration::from_millis);
    Finding::replay_after_downtime(place, inbox, kept, Duration::from_secs(minutes.saturating_mul(60)))
}

/// Findings for the dead-letter topic. `largest` is the source topic's `max.message.bytes`.
pub(super) fn dead_letters(
    place: &str,
    replicas: usize,
    settings: &Settings,
    largest: Option<i64>,
) -> Vec<Finding> {
    let mut found = Vec::new();
    if settings.is_compacted() {
        let what = "the topic is compacted: only the last dead letter of each key is kept, and those without a key are \
             rejected";
        found.push(Finding::refuse(place, what, "set cleanup.policy=delete"));
    }
    if let Some(millis) = settings.retention() {
        let what = format!("dead letters are deleted after {}", time(millis));
        found.push(Finding::risk(place, what, "set retention.ms=-1"));
    }
    if let Some(bytes) = settings.retention_bytes() {
        let what = format!("retention.bytes is {bytes}: beyond that, the oldest dead letters are deleted");
        found.push(Finding::risk(place, what, "set retention.bytes=-1"));
    }
    found.extend(too_small(place, settings, largest, "cannot be dead-lettered and block their partition"));
    found.extend(durability(place, replicas, settings));
    found
}

/// Findings for a retry tier with this delay.
pub(super) fn retries(
    place: &str,
    replicas: usize,
    settings: &Settings,
    largest: Option<i64>,
    delay: Duration,
) -> Vec<Finding> {
    let mut found = Vec::new();
    if settings.is_compacted() {
        let what = "the topic is compacted: only the last retry of each key is kept, and those without a key are \
             rejected";
        found.push(Finding::refuse(place, what, "set cleanup.policy=delete"));
    }
    let delay = millis(delay);
    if let Some(kept) = settings.retention().filter(|kept| *kept < delay.saturating_add(DAY)) {
        let waits = if delay == 0 { "immediately".to_owned() } else { format!("after {}", time(delay)) };
        let what =
            format!("retries are due {waits} and are kept for {}: an outage can lose them", time(kept));
        let fix = "set retention.ms to more than the delay plus the longest outage";
        found.push(Finding::risk(place, what, fix));
    }
    if let Some(bytes) = settings.retention_bytes() {
        let what = format!("retention.bytes is {bytes}: beyond that, the oldest waiting retries are deleted");
        found.push(Finding::risk(place, what, "set retention.bytes=-1"));
    }
    found.extend(too_small(place, settings, largest, "cannot be retried and block their partition"));
    found.extend(durability(place, replicas, settings));
    found
}

/// Describes a retry tier that has more partitions than the source topic.
pub(super) fn unread(partitions: i32, own: i32) -> String {
    format!(
        "the retry topic has {partitions} partitions, but the source topic has {own}: the extra ones are never \
         read"
    )
}

fn too_small(place: &str, settings: &Settings, largest: Option<i64>, then: &str) -> Option<Finding> {
    let (own, largest) = (settings.largest_message()?, largest?);
    (own < largest).then(|| {
        let what = format!(
            "the topic accepts messages up to {own} bytes, but the source topic up to {largest}: larger ones \
             {then}"
        );
        Finding::warn(place, what, alter(place, "max.message.bytes", with_headers(largest)))
    })
}

/// Findings about settings that can lose acknowledged messages.
fn durability(place: &str, replicas: usize, settings: &Settings) -> Vec<Finding> {
    let mut found = Vec::new();
    if replicas > 1 && settings.number("min.insync.replicas") == Some(1) {
        let what = format!(
            "min.insync.replicas is 1 of {replicas} replicas: a message is acknowledged when one broker has it, \
             and is lost if that broker fails"
        );
        found.push(Finding::risk(place, what, alter(place, "min.insync.replicas", 2)));
    }
    if replicas > 1 && settings.is_on("unclean.leader.election.enable") {
        let what = "unclean.leader.election.enable is on: a replica that lacks acknowledged messages can become the \
             leader";
        found.push(Finding::risk(place, what, "set unclean.leader.election.enable=false"));
    }
    found
}

/// The `max.message.bytes` for copies of messages of up to `largest` bytes.
pub(super) fn with_headers(largest: i64) -> i64 {
    largest.saturating_add(DIAGNOSTICS).min(i64::from(i32::MAX))
}

/// The command that changes a topic's setting.
pub(super) fn alter(place: &str, setting: &str, value: i64) -> String {
    let topic = place.strip_prefix("topic ").unwrap_or(place);
    format!(
        "run `kafka-configs.sh --bootstrap-server HOST:PORT --alter --entity-type topics --entity-name {topic} \
         --add-config {setting}={value}`"
    )
}

pub(super) fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Formats milliseconds in the largest exact unit.
fn time(millis: i64) -> String {
    const HOUR: i64 = DAY / 24;
    match millis {
        millis if millis % DAY == 0 && millis > 0 => format!("{} d", millis / DAY),
        millis if millis >= HOUR && millis % HOUR == 0 => format!("{} h", millis / HOUR),
        millis if millis >= 60_000 && millis % 60_000 == 0 => format!("{} min", millis / 60_000),
        millis if millis % 1000 == 0 => format!("{} s", millis / 1000),
        millis => format!("{millis} ms"),
    }
}
