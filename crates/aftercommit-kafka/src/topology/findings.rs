//! Which settings threaten the promise, and what they can do to messages.

use std::time::Duration;

use aftercommit_core::Finding;

use super::settings::Settings;

const DAY: i64 = 24 * 3600 * 1000;
/// How much larger than a message its dead letter may be: more than the diagnostics take.
const DIAGNOSTICS: i64 = 16 * 1024;

/// What a topic that is read may do to messages.
pub(super) fn source(place: &str, replicas: usize, settings: &Settings, window: Duration) -> Vec<Finding> {
    let mut found = Vec::new();
    let window = millis(window);
    if settings.is_compacted() {
        let what = "it is compacted: older messages of a key vanish, unread ones too";
        found.push(Finding::warn(
            place,
            what,
            "set cleanup.policy=delete, unless the newest of a key is enough",
        ));
    }
    if settings.has_policy("delete") {
        let retention = settings.retention();
        if let Some(bytes) = settings.retention_bytes() {
            let what = format!("retention.bytes is {bytes}: what a consumer that lags has not read vanishes");
            found.push(Finding::warn(place, what, "set retention.bytes=-1 and keep messages by time"));
        }
        if let Some(millis) = retention.filter(|millis| *millis < DAY) {
            let kept = time(millis);
            let what = format!("messages are kept for {kept} only: what is not read by then vanishes");
            found.push(Finding::warn(place, what, "set retention.ms to more than the longest outage"));
        }
        if retention.is_none_or(|millis| millis > window) && settings.number("retention.ms").is_some() {
            let kept =
                retention.map_or_else(|| "without end".to_owned(), |millis| format!("for {}", time(millis)));
            let what = format!(
                "messages are kept {kept}, and the inbox knows them for {}: when offsets are reset or lost, older ones \
                 are handled again",
                time(window)
            );
            let fix =
                "raise the inbox retention (without one, Config::with_dedup_window), or lower retention.ms";
            found.push(Finding::warn(place, what, fix));
        }
    }
    found.extend(durability(place, replicas, settings));
    found
}

/// What becomes of the place up to which a group has read while it is away.
pub(super) fn offsets(place: &str, topic: &Settings, broker: &Settings) -> Option<Finding> {
    let minutes = broker.number("offsets.retention.minutes")?;
    let kept = minutes.saturating_mul(60_000);
    let is_longer = match topic.number("retention.ms")? {
        retention if retention < 0 => true,
        retention => retention > kept,
    };
    is_longer.then(|| {
        let what = format!(
            "a group that is away for {} begins anew (offsets.retention.minutes of the broker), while messages are kept \
             longer: the inbox must still know them",
            time(kept)
        );
        Finding::warn(place, what, "set offsets.retention.minutes to more than the topic's retention")
    })
}

/// Whether expired offsets would redeliver messages that the inbox has pruned.
pub(super) fn replay(place: &str, topic: &Settings, broker: &Settings, inbox: Duration) -> Option<Finding> {
    let minutes = u64::try_from(broker.number("offsets.retention.minutes")?).ok()?;
    let millis = u64::try_from(topic.number("retention.ms")?).ok().filter(|_| topic.has_policy("delete"));
    let kept = millis.map_or(Duration::MAX, Duration::from_millis);
    Finding::replay_after_downtime(place, inbox, kept, Duration::from_secs(minutes.saturating_mul(60)))
}

/// What the topic of the dead letters may do to them. `largest`: of the messages that may become dead letters.
pub(super) fn dead_letters(
    place: &str,
    replicas: usize,
    settings: &Settings,
    largest: Option<i64>,
) -> Vec<Finding> {
    let mut found = Vec::new();
    if settings.is_compacted() {
        let what = "it is compacted: of the letters of one key all but the last vanish, and those without a key are \
                    refused";
        found.push(Finding::refuse(place, what, "set cleanup.policy=delete"));
    }
    if let Some(millis) = settings.retention() {
        let what = format!("dead letters vanish after {}", time(millis));
        found.push(Finding::warn(place, what, "set retention.ms=-1"));
    }
    if let Some(bytes) = settings.retention_bytes() {
        let what = format!("retention.bytes is {bytes}: above it the oldest dead letters vanish");
        found.push(Finding::warn(place, what, "set retention.bytes=-1"));
    }
    found.extend(too_small(place, settings, largest, "cannot be given up on, and hold their partition up"));
    found.extend(durability(place, replicas, settings));
    found
}

/// What a topic may do to messages that wait in it for so long.
pub(super) fn retries(
    place: &str,
    replicas: usize,
    settings: &Settings,
    largest: Option<i64>,
    delay: Duration,
) -> Vec<Finding> {
    let mut found = Vec::new();
    if settings.is_compacted() {
        let what = "it is compacted: of the messages of one key that wait there all but the last vanish, and those \
                    without a key are refused";
        found.push(Finding::refuse(place, what, "set cleanup.policy=delete"));
    }
    let delay = millis(delay);
    if let Some(kept) = settings.retention().filter(|kept| *kept < delay.saturating_add(DAY)) {
        let waits = if delay == 0 { "at once".to_owned() } else { format!("after {}", time(delay)) };
        let what = format!(
            "messages are to come back {waits} and are kept for {}: in an outage they vanish unread",
            time(kept)
        );
        found.push(Finding::warn(
            place,
            what,
            "set retention.ms to more than the delay and the longest outage",
        ));
    }
    if let Some(bytes) = settings.retention_bytes() {
        let what = format!("retention.bytes is {bytes}: above it the oldest messages vanish that wait there");
        found.push(Finding::warn(place, what, "set retention.bytes=-1"));
    }
    found.extend(too_small(place, settings, largest, "cannot wait there, and hold their partition up"));
    found.extend(durability(place, replicas, settings));
    found
}

/// Why a topic that leads back to a consumer must not have more partitions than the one that the consumer reads.
pub(super) fn unread(partitions: i32, own: i32) -> String {
    format!("it has {partitions} partitions, and the subscription's topic {own}: nobody reads those beyond")
}

fn too_small(place: &str, settings: &Settings, largest: Option<i64>, then: &str) -> Option<Finding> {
    let (own, largest) = (settings.largest_message()?, largest?);
    (own < largest).then(|| {
        let what = format!(
            "it takes messages up to {own} bytes, and the topic has them up to {largest}: larger ones {then}"
        );
        Finding::warn(place, what, alter(place, "max.message.bytes", with_headers(largest)))
    })
}

/// What can lose messages that the broker said it has.
fn durability(place: &str, replicas: usize, settings: &Settings) -> Vec<Finding> {
    let mut found = Vec::new();
    if replicas > 1 && settings.number("min.insync.replicas") == Some(1) {
        let what = format!(
            "min.insync.replicas is 1 of {replicas} copies: a message is confirmed when one broker has it, and lost with it"
        );
        found.push(Finding::warn(place, what, alter(place, "min.insync.replicas", 2)));
    }
    if replicas > 1 && settings.is_on("unclean.leader.election.enable") {
        let what = "unclean.leader.election.enable is on: a broker that lacks confirmed messages may become the leader";
        found.push(Finding::warn(place, what, "set unclean.leader.election.enable=false"));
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

/// In the largest unit that is exact enough for a person.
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
