//! Parses URLs into a [`Config`]. Errors never repeat the input, which may contain a secret key.

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::{self, choice, invalid, millis, number};

use super::{Config, IdFrom};

const WHAT: &str = "the RocketMQ URL";
const FORM: &str = "it must look like rocketmq://access_key:secret_key@host:8081,host2:8081?key=value";
const IDS: [(&str, IdFrom); 3] =
    [("auto", IdFrom::Auto), ("property", IdFrom::Property), ("key", IdFrom::Key)];

pub(super) fn parse(text: &str) -> Result<Config, ConfigError> {
    let malformed = |reason: &str| invalid(WHAT, format!("{reason}; {FORM}"));
    let (tls, authority, query) = settings::split_url(text, "rocketmq", "rocketmqs")
        .ok_or_else(|| invalid(WHAT, "it must start with rocketmq:// or rocketmqs://"))?;
    // Checked first, because part of a secret key could otherwise be reported as an unknown query key.
    if text.contains('#') || query.contains('@') {
        return Err(malformed("write # as %23, and ? and @ in a key or value as %3F and %40"));
    }
    let authority = authority.strip_suffix('/').unwrap_or(authority);
    let (login, hosts) =
        authority.rsplit_once('@').map_or((None, authority), |(login, hosts)| (Some(login), hosts));
    let hosts = if hosts.is_empty() { "localhost" } else { hosts };
    let mut config = Config::at(settings::hosts(hosts, 8081).map_err(malformed)?, tls);
    let decoded = |text| settings::decoded(text).map_err(|reason| invalid(WHAT, reason));
    if let Some(login) = login {
        let (access_key, secret_key) = login.split_once(':').unwrap_or((login, ""));
        config = config.with_access_keys(decoded(access_key)?, decoded(secret_key)?)?;
    }
    for (name, value) in settings::query_pairs(query) {
        config = set(config, name, &decoded(value)?)?;
    }
    Ok(config)
}

fn set(config: Config, name: &str, value: &str) -> Result<Config, ConfigError> {
    let flag = |what| settings::flag(what, value);
    match name {
        "nameserver" => config.with_nameserver(value),
        "cluster" => config.with_cluster(value),
        "group" => config.with_group(value),
        // The messages of the first filter would be skipped permanently.
        "tags" if config.tags != "*" && config.tags != value => {
            Err(invalid("tags", "it is given twice; separate several tags by ||"))
        }
        "tags" => config.with_tags(value),
        "cacertfile" => config.with_authority(value),
        "id" => Ok(config.with_id(choice("id", value, &IDS)?)),
        "fifo" => Ok(config.with_fifo(flag("fifo")?)),
        "accept_delivery_limit" => Ok(config.with_accept_delivery_limit(flag("accept_delivery_limit")?)),
        "accept_start_position" => Ok(config.with_accept_start_position(flag("accept_start_position")?)),
        "accept_unread_messages" => Ok(config.with_accept_unread_messages(flag("accept_unread_messages")?)),
        "accept_plaintext_credentials" => {
            Ok(config.with_accept_plaintext_credentials(flag("accept_plaintext_credentials")?))
        }
        "queues" => config.with_queues(number("queues", value)?),
        "invisible_time" => config.with_invisible_time(millis("invisible_time", value)?),
        "connect_timeout" => config.with_connect_timeout(millis("connect_timeout", value)?),
        "request_timeout" => config.with_request_timeout(millis("request_timeout", value)?),
        "publish_deadline" => config.with_publish_deadline(millis("publish_deadline", value)?),
        other => Err(invalid(WHAT, format!("unknown query key {other:?}"))),
    }
}
