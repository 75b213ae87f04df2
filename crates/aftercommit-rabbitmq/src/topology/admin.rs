//! A blocking, read-only client for the management API.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::BrokerError;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use ureq::Agent;

use crate::client::tls;
use crate::config::{Config, Management};
use crate::error::PRODUCT;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Api<'a> {
    management: &'a Management,
    agent: Agent,
    vhost: &'a str,
}

impl<'a> Api<'a> {
    pub(super) fn new(config: &'a Config, management: &'a Management) -> Result<Self, BrokerError> {
        let tls = tls::management(config, management.has_tls())?;
        let agent = Agent::config_builder()
            .timeout_global(Some(REQUEST_TIMEOUT))
            .http_status_as_error(false)
            .tls_config(tls)
            .build()
            .new_agent();
        Ok(Self { management, agent, vhost: &config.vhost })
    }

    pub(super) const fn vhost(&self) -> &str {
        self.vhost
    }

    /// Fetches an object of the configured virtual host. Returns `None` if it does not exist.
    pub(super) fn get(&self, kind: &str, names: &[&str]) -> Result<Option<Value>, BrokerError> {
        let mut path = format!("{}/api/{kind}/{}", self.management.base, escaped(self.vhost));
        for name in names {
            path.push('/');
            path.push_str(&escaped(name));
        }
        self.fetch(&path)
    }

    /// The names of the first 500 queues that contain `part`.
    pub(super) fn queue_names(&self, part: &str) -> Result<Vec<String>, BrokerError> {
        let query = format!("page=1&page_size=500&disable_stats=true&name={}", escaped(part));
        let url = format!("{}/api/queues/{}?{query}", self.management.base, escaped(self.vhost));
        let page = self.fetch(&url)?.unwrap_or_default();
        let queues = page["items"].as_array().into_iter().flatten();
        Ok(queues.filter_map(|queue| queue["name"].as_str()).map(str::to_owned).collect())
    }

    fn fetch(&self, url: &str) -> Result<Option<Value>, BrokerError> {
        let Management { user, password, .. } = self.management;
        let login = BASE64_STANDARD.encode(format!("{user}:{}", password.expose()));
        let response = self.agent.get(url).header("authorization", format!("Basic {login}")).call();
        let mut response =
            response.map_err(|error| self.unreachable(error.to_string(), Some(Box::new(error))))?;
        match response.status().as_u16() {
            200 => {
                let text = response.body_mut().read_to_string().map_err(|error| backend(Box::new(error)))?;
                serde_json::from_str(&text).map(Some).map_err(|error| backend(Box::new(error)))
            }
            404 => Ok(None),
            status @ (401 | 403) => Err(BrokerError::Denied {
                product: PRODUCT,
                address: self.management.base.clone(),
                reason: format!("the management API returned status {status} for user {user}"),
            }),
            status => Err(self.unreachable(format!("the management API returned status {status}"), None)),
        }
    }

    /// Fails if the server responds with 404 to everything, as for a wrong path or another cluster.
    pub(super) fn confirm_virtual_host(&self) -> Result<(), BrokerError> {
        let default_exchange = self.get("exchanges", &["amq.default"])?;
        let unknown =
            || self.unreachable(format!("the management API has no virtual host {}", self.vhost), None);
        default_exchange.map(drop).ok_or_else(unknown)
    }

    fn unreachable(&self, reason: String, source: Option<aftercommit_core::BoxError>) -> BrokerError {
        BrokerError::Unreachable { product: PRODUCT, address: self.management.base.clone(), reason, source }
    }
}

/// Fetches a queue. Returns `None` if it is missing, or the API is not configured or unavailable.
pub(super) async fn queue_json(config: &Arc<Config>, queue: &str) -> Option<Value> {
    config.management.as_ref()?;
    let (config, queue) = (Arc::clone(config), queue.to_owned());
    let request =
        move || Api::new(&config, config.management.as_ref()?).ok()?.get("queues", &[&queue]).ok()?;
    tokio::task::spawn_blocking(request).await.ok()?
}

fn escaped(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

fn backend(source: aftercommit_core::BoxError) -> BrokerError {
    BrokerError::Backend { product: PRODUCT, action: "read the management API", source }
}
