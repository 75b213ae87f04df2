//! Which URLs a run can use. Nothing is connected.

use aftercommit::PRODUCTS;
use aftercommit_diagnostics::{check_broker_url, check_database_url, database_kind};

use crate::LabError;

/// The product that a broker's URL names, if this build has it and a run's processes can share it. Every part of the URL
/// is looked at.
///
/// # Errors
/// [`LabError::Usage`] and [`LabError::NotCompiled`]; never with a password.
pub fn broker_of(url: &str) -> Result<&'static str, LabError> {
    if cfg!(feature = "sqlqueue") && url.starts_with("sqlqueue:") {
        return expect_bare_scheme(url, "sqlqueue:").map(|()| "sqlqueue");
    }
    let product = lasting_broker_of(url)?;
    check_reserved_keys(url, reserved_keys(product))?;
    Ok(product)
}

/// The same for a broker that is there without a run, and whatever it has been told.
///
/// # Errors
/// As [`broker_of`].
pub fn lasting_broker_of(url: &str) -> Result<&'static str, LabError> {
    Ok(check_broker_url(url)?)
}

/// What a run decides itself: which topic it makes, and who reads it from where. Each run has a topic and a group or
/// subscription of its own.
fn reserved_keys(product: &str) -> &'static [&'static str] {
    match product {
        "kafka" => &["group", "group_instance_id", "partitions", "start"],
        "pulsar" => &["subscription", "partitions"],
        _ => &[],
    }
}

fn check_reserved_keys(url: &str, keys: &[&str]) -> Result<(), LabError> {
    match keys.iter().find(|name| has_key(url, name)) {
        Some(name) => Err(LabError::Usage(format!("each run decides about {name} itself: leave it out"))),
        None => Ok(()),
    }
}

fn has_key(url: &str, name: &str) -> bool {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    query.split('&').any(|pair| pair.split('=').next() == Some(name))
}

/// The default session timeout is the shortest that brokers accept, because a group cannot be deleted before it passes.
pub(crate) fn kafka_run_url(url: &str, partitions: u32) -> String {
    let first = if url.contains('?') { '&' } else { '?' };
    let session = if has_key(url, "session_timeout") { "" } else { "session_timeout=6000&" };
    format!("{url}{first}{session}partitions={partitions}")
}

/// Appended to a Kafka URL, lets a consumer replace a dead one without waiting for its session to time out.
pub(crate) const STATIC_MEMBER: &str = "&group_instance_id=aftercommit-lab";

/// A topic that is not divided is Pulsar's own default.
pub(crate) fn pulsar_run_url(url: &str, partitions: u32) -> String {
    let first = if url.contains('?') { '&' } else { '?' };
    if partitions > 1 { format!("{url}{first}partitions={partitions}") } else { url.to_owned() }
}

/// Whether a product has routes.
pub(crate) fn has_routes(name: &str) -> bool {
    PRODUCTS.iter().any(|product| product.name == name && product.routes)
}

/// The database that a URL names, if this build has it. Every part of the URL is looked at.
///
/// # Errors
/// [`LabError::Usage`] and [`LabError::NotCompiled`]; never with a password.
pub fn database_of(url: &str) -> Result<&'static str, LabError> {
    match database_kind(url)? {
        "sqlite" => expect_bare_scheme(url, "sqlite:").map(|()| "sqlite"),
        _ => Ok(check_database_url(url)?),
    }
}

/// A run makes a file of its own: one of somebody's would be left with what the run wrote.
fn expect_bare_scheme(url: &str, scheme: &str) -> Result<(), LabError> {
    if url == scheme {
        return Ok(());
    }
    Err(LabError::Usage(format!(
        "each run has a file of its own in a temporary folder: write {scheme} without a path and without settings"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_without_a_scheme_is_not_echoed() {
        let text = broker_of("secret").unwrap_err().to_string();
        assert!(text.contains("amqp") && !text.contains("secret"), "{text}");
        assert!(broker_of("memory:").unwrap_err().to_string().contains("cannot be shared between processes"));
        let text = database_of("secret").unwrap_err().to_string();
        assert!(text.contains("postgres") && !text.contains("secret"), "{text}");
    }

    #[test]
    fn a_kafka_run_adds_its_own_settings() {
        for (url, sent) in [
            ("kafka://a,b", "kafka://a,b?session_timeout=6000&"),
            ("kafka://a/?drain=5", "kafka://a/?drain=5&session_timeout=6000&"),
            ("kafka://a?session_timeout=9", "kafka://a?session_timeout=9&"),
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
        for name in reserved_keys("kafka") {
            let text = broker_of(&format!("kafka://u:secret@h?drain=5&{name}=1")).unwrap_err().to_string();
            assert!(text.contains(name) && !text.contains("secret"), "{text}");
        }
        assert_eq!(broker_of("kafkas://u:p@h,i:1?session_timeout=9000").unwrap(), "kafka");
    }

    #[test]
    fn a_pulsar_topic_is_partitioned_only_above_one_partition() {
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
    fn a_url_that_cannot_be_understood_explains_what_is_encoded() {
        for url in
            ["amqp://u:sec/ret@h", "amqp://u:secret@h:port", "amqp://u:secret@[h", "amqps://u:1#secret@h"]
        {
            let text = broker_of(url).unwrap_err().to_string();
            assert_eq!(text.matches("/ is written %2F").count(), 1, "{url}: {text}");
            assert!(!text.contains("sec") && !text.contains("ret"), "{url}: {text}");
        }
    }
}
