use std::fmt;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::config::{Config, is_part};

/// The brokers' storage may use topic names as file names.
const MAX_NAME_LEN: usize = 255;

/// The naming rule, for error messages.
pub(crate) const NOT_A_TOPIC: &str = "a topic is named topic, tenant/namespace/topic or \
                                      persistent://tenant/namespace/topic, in at most 255 bytes, without control characters";

/// The fully qualified name of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Topic {
    is_persistent: bool,
    tenant: String,
    namespace: String,
    name: String,
}

impl Topic {
    /// Returns `None` unless `text` names a persistent topic. Short names use the configured namespace.
    pub(crate) fn parse(text: &str, config: &Config) -> Option<Self> {
        let (rest, is_full) = match text.strip_prefix("persistent://") {
            Some(rest) => (rest, true),
            None => (text, false),
        };
        let parts: Vec<_> = rest.split('/').collect();
        let (tenant, namespace, name) = match parts[..] {
            [name] if !is_full => (&*config.tenant, &*config.namespace, name),
            [tenant, namespace, name] => (tenant, namespace, name),
            _ => return None,
        };
        let own = |text: &str| text.to_owned();
        let topic =
            Self { is_persistent: true, tenant: own(tenant), namespace: own(namespace), name: own(name) };
        (is_part(tenant) && is_part(namespace) && is_local(name)).then_some(topic)
    }

    pub(crate) fn non_persistent(self) -> Self {
        Self { is_persistent: false, ..self }
    }

    pub(crate) const fn is_persistent(&self) -> bool {
        self.is_persistent
    }

    const fn domain(&self) -> &'static str {
        if self.is_persistent { "persistent" } else { "non-persistent" }
    }

    /// Every name under which a source receives this topic's messages, shortest first. A partition also has its parent's names.
    pub(crate) fn spellings(&self) -> Vec<String> {
        let Self { tenant, namespace, name, .. } = self;
        let spell = |name: &str| {
            let qualified = format!("{tenant}/{namespace}/{name}");
            let full = format!("{}://{qualified}", self.domain());
            [name.to_owned(), qualified, full]
        };
        self.parent_name().into_iter().chain([name.as_str()]).flat_map(spell).collect()
    }

    fn parent_name(&self) -> Option<&str> {
        let (parent, number) = self.name.rsplit_once("-partition-")?;
        number.parse::<u32>().is_ok().then_some(parent)
    }

    /// The partitioned topic of a partition, and otherwise the topic itself.
    pub(crate) fn whole(&self) -> Self {
        Self { name: self.parent_name().unwrap_or(&self.name).to_owned(), ..self.clone() }
    }

    /// One partition, which is itself a topic.
    pub(crate) fn partition(&self, number: u32) -> Self {
        Self { name: format!("{}-partition-{number}", self.name), ..self.clone() }
    }

    /// The topics that hold its messages: its `count` partitions, or itself if it has none.
    pub(crate) fn partitions(&self, count: u32) -> Vec<Self> {
        match count {
            0 => vec![self.clone()],
            count => (0..count).map(|number| self.partition(number)).collect(),
        }
    }

    /// The topic's path in the REST API.
    pub(crate) fn path(&self) -> String {
        let [tenant, namespace, name] = [&self.tenant, &self.namespace, &self.name].map(|part| escaped(part));
        format!("{}/{tenant}/{namespace}/{name}", self.domain())
    }

    /// The namespace's path in the REST API.
    pub(crate) fn namespace_path(&self) -> String {
        format!("namespaces/{}/{}", escaped(&self.tenant), escaped(&self.namespace))
    }

    /// Names the topic in errors and findings.
    pub(crate) fn place(&self) -> String {
        format!("topic {self}")
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}/{}/{}", self.domain(), self.tenant, self.namespace, self.name)
    }
}

/// Whether this is a valid topic name within a namespace.
fn is_local(name: &str) -> bool {
    (1..=MAX_NAME_LEN).contains(&name.len())
        && !matches!(name, "." | "..")
        && !name.chars().any(|c| c.is_control() || c == '/')
}

pub(crate) fn escaped(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}
