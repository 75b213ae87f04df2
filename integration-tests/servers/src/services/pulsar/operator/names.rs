//! The paths of resources in the REST API.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

pub(super) fn escaped(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

/// `TENANT/NAMESPACE/TOPIC`
pub(super) fn full_name(topic: &str) -> String {
    let name = topic.strip_prefix("persistent://").unwrap_or(topic);
    let mut parts: Vec<_> = name.splitn(3, '/').collect();
    if parts.len() < 3 {
        parts = vec!["public", "default", name];
    }
    parts.into_iter().map(escaped).collect::<Vec<_>>().join("/")
}

pub(super) fn topic(topic: &str) -> String {
    format!("admin/v2/persistent/{}", full_name(topic))
}

pub(super) fn subscription(topic: &str, subscription: &str) -> String {
    format!("{}/subscription/{}", self::topic(topic), escaped(subscription))
}

/// `namespace` has the form `public/default`.
pub(super) fn namespace(namespace: &str) -> String {
    format!("admin/v2/namespaces/{}", namespace.split('/').map(escaped).collect::<Vec<_>>().join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_topic_name_uses_the_default_namespace() {
        assert_eq!(topic("t-1"), "admin/v2/persistent/public/default/t%2D1");
        for full in ["a/b/t", "persistent://a/b/t"] {
            assert_eq!(topic(full), "admin/v2/persistent/a/b/t");
        }
        assert_eq!(subscription("t", "s/1"), "admin/v2/persistent/public/default/t/subscription/s%2F1");
        assert_eq!(namespace("a/b"), "admin/v2/namespaces/a/b");
    }
}
