//! Validates URLs for a run, without connecting.

use aftercommit::core::driver::settings::query_pairs;
use aftercommit::driver::PRODUCTS;
#[cfg(feature = "kafka")]
use aftercommit::kafka::driver::setting;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::{DatabaseKind, check_broker_url, check_database_url, database_kind};

use crate::broker::reserved_keys;

/// Validates a broker URL for a run, and returns the broker's name.
///
/// # Errors
/// [`CommandError::Usage`] if the URL is invalid or sets something that the run chooses itself, [`CommandError::NotCompiled`]
/// if this build lacks the broker. Errors never contain a password.
pub fn broker_of(url: &str) -> Result<&'static str, CommandError> {
    if cfg!(feature = "sqlqueue") && url.starts_with("sqlqueue:") {
        return expect_bare_scheme(url, "sqlqueue:").map(|()| "sqlqueue");
    }
    let product = check_broker_url(url)?;
    check_reserved_keys(url, reserved_keys(product))?;
    Ok(product)
}

fn check_reserved_keys(url: &str, keys: &[&str]) -> Result<(), CommandError> {
    match keys.iter().find_map(|name| find_key(url, name)) {
        Some(name) => {
            Err(CommandError::Usage(format!("each run sets {name} itself; remove it from the URL")))
        }
        None => Ok(()),
    }
}

/// The query key that sets `name`, as the URL spells it.
fn find_key<'a>(url: &'a str, name: &str) -> Option<&'a str> {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    query_pairs(query).map(|(key, _)| key).find(|key| setting(key) == name)
}

/// Only Kafka has several keys for one setting.
#[cfg(not(feature = "kafka"))]
const fn setting(key: &str) -> &str {
    key
}

/// The default session timeout is the shortest that brokers accept, because a group cannot be deleted before it passes.
pub(crate) fn kafka_run_url(url: &str, partitions: u32) -> String {
    let first = if url.contains('?') { '&' } else { '?' };
    let is_set = find_key(url, "session_timeout").is_some();
    let session = if is_set { "" } else { "session_timeout=6000&" };
    format!("{url}{first}{session}partitions={partitions}")
}

/// Appended to a Kafka URL, lets a consumer replace a dead one without waiting for its session to time out.
pub(crate) const STATIC_MEMBER: &str = "&group_instance_id=aftercommit-lab";

/// Pulsar's default is a non-partitioned topic.
pub(crate) fn pulsar_run_url(url: &str, partitions: u32) -> String {
    let first = if url.contains('?') { '&' } else { '?' };
    if partitions > 1 { format!("{url}{first}partitions={partitions}") } else { url.to_owned() }
}

/// A FIFO topic, because RocketMQ's tools show unacknowledged messages only in the lag of an orderly group. The default
/// invisible time is the shortest that RocketMQ accepts, because the run waits for it after each crash.
pub(crate) fn rocketmq_run_url(url: &str, queues: u32) -> String {
    let first = if url.contains('?') { '&' } else { '?' };
    let invisible = if find_key(url, "invisible_time").is_some() { "" } else { "invisible_time=10000&" };
    format!("{url}{first}{invisible}fifo=true&queues={queues}")
}

/// A crashed consumer's messages are redelivered after one second.
pub(crate) fn pgqueue_run_url(url: &str, _partitions: u32) -> String {
    let first = if url.contains('?') { '&' } else { '?' };
    format!("{url}{first}visibility=1")
}

pub(crate) fn keeps_failures(name: &str) -> bool {
    PRODUCTS.iter().any(|product| product.name == name && product.keeps_failures)
}

pub(crate) fn has_routes(name: &str) -> bool {
    PRODUCTS.iter().any(|product| product.name == name && product.routes)
}

/// Validates a database URL for a run, and returns the database's name.
///
/// # Errors
/// [`CommandError::Usage`] if the URL is invalid or names an SQLite file, [`CommandError::NotCompiled`] if this build lacks the
/// database. Errors never contain a password.
pub fn database_of(url: &str) -> Result<&'static str, CommandError> {
    let name = database_kind(url)?;
    match DatabaseKind::of(url)? {
        DatabaseKind::Sqlite => expect_bare_scheme(url, "sqlite:").map(|()| name),
        _ => Ok(check_database_url(url)?),
    }
}

/// A run uses a temporary file, so that it leaves no data in a user's file.
fn expect_bare_scheme(url: &str, scheme: &str) -> Result<(), CommandError> {
    if url == scheme {
        return Ok(());
    }
    Err(CommandError::Usage(format!(
        "each run uses its own temporary file; write {scheme} without a path or settings"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_without_a_scheme_is_not_echoed() {
        let text = broker_of("secret").unwrap_err().to_string();
        assert!(text.contains("amqp") && !text.contains("secret"), "{text}");
        assert!(broker_of("memory:").unwrap_err().to_string().contains("cannot be shared between processes"));
        let text = database_of("secret").unwrap_err().to_string();
        assert!(text.contains("postgres") && !text.contains("secret"), "{text}");
    }

    #[cfg(feature = "kafka")]
    #[test]
    fn kafka_run_adds_its_own_settings() {
        for (url, sent) in [
            ("kafka://a,b", "kafka://a,b?session_timeout=6000&"),
            ("kafka://a/?drain=5", "kafka://a/?drain=5&session_timeout=6000&"),
            ("kafka://a?session_timeout=9", "kafka://a?session_timeout=9&"),
            ("kafka://a?session.timeout.ms=9", "kafka://a?session.timeout.ms=9&"),
            ("kafka://a?topic.session.timeout.ms=9", "kafka://a?topic.session.timeout.ms=9&"),
        ] {
            let added = "partitions=3&group_instance_id=aftercommit-lab";
            assert_eq!(kafka_run_url(url, 3) + STATIC_MEMBER, format!("{sent}{added}"));
        }
        assert!(has_routes("rabbitmq") && has_routes("sqlqueue"));
        assert!(!has_routes("kafka") && !has_routes("pulsar"));
    }

    #[cfg(feature = "kafka")]
    #[test]
    fn reserved_kafka_keys_are_rejected_by_name() {
        for name in [
            "group",
            "group.id",
            "topic.group.id",
            "group_instance_id",
            "group.instance.id",
            "partitions",
            "start",
        ] {
            let text = broker_of(&format!("kafka://u:secret@h?drain=5&{name}=1")).unwrap_err().to_string();
            assert!(text.contains(name) && !text.contains("secret"), "{text}");
        }
        assert_eq!(broker_of("kafkas://u:p@h,i:1?session_timeout=9000").unwrap(), "kafka");
    }

    #[test]
    fn pulsar_topic_is_partitioned_only_above_one_partition() {
        assert_eq!(pulsar_run_url("pulsar://a", 1), "pulsar://a");
        assert_eq!(pulsar_run_url("pulsar://a", 3), "pulsar://a?partitions=3");
        assert_eq!(pulsar_run_url("pulsar://a/?probe=5", 3), "pulsar://a/?probe=5&partitions=3");
    }

    #[cfg(feature = "pulsar")]
    #[test]
    fn reserved_pulsar_keys_are_rejected_by_name() {
        for name in reserved_keys("pulsar") {
            let text = broker_of(&format!("pulsar://h?token=secret&{name}=1")).unwrap_err().to_string();
            assert!(text.contains(name) && !text.contains("secret"), "{text}");
        }
        assert_eq!(broker_of("pulsar+ssl://h,i:1/t/n?token=secret").unwrap(), "pulsar");
    }

    #[cfg(feature = "rabbitmq")]
    #[test]
    fn malformed_url_error_explains_percent_encoding() {
        for url in
            ["amqp://u:sec/ret@h", "amqp://u:secret@h:port", "amqp://u:secret@[h", "amqps://u:1#secret@h"]
        {
            let text = broker_of(url).unwrap_err().to_string();
            assert_eq!(text.matches("/ is written %2F").count(), 1, "{url}: {text}");
            assert!(!text.contains("sec") && !text.contains("ret"), "{url}: {text}");
        }
    }
}
