use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::settings::{millis, number};

use super::{decoded, invalid};
use crate::config::{Compression, Config, SubscriptionType};

pub(super) fn apply(mut config: Config, query: &str) -> Result<Config, ConfigError> {
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        config = set(config, name, &decoded(value)?)?;
    }
    Ok(config)
}

fn set(config: Config, name: &str, value: &str) -> Result<Config, ConfigError> {
    Ok(match name {
        "admin" => config.with_admin(value)?,
        "token" => config.with_token(value),
        "tokenfile" => config.with_token_file(value),
        "cacertfile" => config.with_authority(value),
        "name" => config.with_name(value),
        "subscription_type" => config.with_subscription_type(subscription_type(value)?),
        "subscription" => config.with_subscription(value),
        "compression" => config.with_compression(compression(value)?),
        "partitions" => config.with_partitions(number("partitions", value)?)?,
        "request_timeout" => config.with_request_timeout(millis("request_timeout", value)?)?,
        "connect_timeout" => config.with_connect_timeout(millis("connect_timeout", value)?)?,
        "publish_deadline" => config.with_publish_deadline(millis("publish_deadline", value)?)?,
        "longest_hold" => config.with_longest_hold(millis("longest_hold", value)?)?,
        "close_within" => config.with_close_within(millis("close_within", value)?)?,
        "partitions_refresh" => config.with_partitions_refresh(millis("partitions_refresh", value)?)?,
        "probe" => config.with_probe(millis("probe", value)?)?,
        "dedup_window" => config.with_dedup_window(Duration::from_secs(number("dedup_window", value)?))?,
        "max_message_size" => config.with_max_message_size(number("max_message_size", value)?)?,
        // Report only the key: the value may be a misplaced token.
        other => return Err(invalid(format!("unknown query key {other:?}"))),
    })
}

fn invalid_value(what: &'static str, reason: &str) -> ConfigError {
    ConfigError::Invalid { what, reason: reason.to_owned() }
}

fn subscription_type(value: &str) -> Result<SubscriptionType, ConfigError> {
    match value {
        "shared" => Ok(SubscriptionType::Shared),
        "key_shared" => Ok(SubscriptionType::KeyShared),
        "failover" => Ok(SubscriptionType::Failover),
        "exclusive" => Ok(SubscriptionType::Exclusive),
        _ => Err(invalid_value("subscription_type", "it must be shared, key_shared, failover or exclusive")),
    }
}

fn compression(value: &str) -> Result<Compression, ConfigError> {
    match value {
        "none" => Ok(Compression::None),
        "lz4" => Ok(Compression::Lz4),
        "zlib" => Ok(Compression::Zlib),
        "zstd" => Ok(Compression::Zstd),
        _ => Err(invalid_value("compression", "it must be none, lz4, zlib or zstd")),
    }
}
