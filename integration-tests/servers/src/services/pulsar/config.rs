//! standalone.conf, which configures both the broker and the bookie.

use std::fmt::Write;

use super::token::Secret;
use crate::services::certificates::Certificates;
use crate::services::proxied::Proxied;

/// The settings common to the shared server, private nodes and `docker/pulsar`: no automatic topic creation or
/// deletion, frequent quota and expiry checks, a synced journal, and few threads. `managedLedger…` and
/// `loadManagerClassName` are Pulsar's standalone values.
const COMMON: &str = "\
clusterName=standalone
allowAutoTopicCreation=false
brokerDeleteInactiveTopicsEnabled=false
systemTopicEnabled=true
topicLevelPoliciesEnabled=true
forceDeleteNamespaceAllowed=true
backlogQuotaCheckIntervalInSeconds=1
messageExpiryCheckIntervalInMinutes=1
retentionCheckIntervalInSeconds=1
managedLedgerDefaultEnsembleSize=1
managedLedgerDefaultWriteQuorum=1
managedLedgerDefaultAckQuorum=1
loadBalancerEnabled=false
loadManagerClassName=org.apache.pulsar.broker.loadbalance.NoopLoadManager
journalSyncData=true
journalMaxGroupWaitMSec=1
journalPreAllocSizeMB=1
diskUsageThreshold=0.99
diskUsageWarnThreshold=0.99
numIOThreads=2
numHttpServerThreads=8
numExecutorThreadPoolSize=2
numOrderedExecutorThreads=1
numCacheExecutorThreadPoolSize=1
numWorkerThreadsForNonPersistentTopic=1
topicOrderedExecutorThreadNum=2
managedLedgerNumSchedulerThreads=1
bookkeeperClientNumWorkerThreads=1
bookkeeperClientNumIoThreads=1
serverNumIOThreads=1
numReadWorkerThreads=1
numHighPriorityWorkerThreads=1
numLongPollWorkerThreads=0
";

/// Without these, the bookie listens on all addresses and chooses its own port.
const BOOKIE: &str = "listeningInterface=lo\nallowLoopback=true\nallowEphemeralPorts=true\n";

pub(crate) const SUPERUSER: &str = "operator";
/// The name of the listener without a proxy.
const OPERATOR: &str = "operator";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Ports {
    pub(crate) pulsar: u16,
    pub(crate) web: u16,
    /// The bookie's port, which only the broker uses.
    pub(crate) bookie: u16,
}

impl Ports {
    pub(crate) fn url(self) -> String {
        format!("pulsar://127.0.0.1:{}?admin={}", self.pulsar, self.admin_url())
    }

    pub(crate) fn admin_url(self) -> String {
        format!("http://127.0.0.1:{}", self.web)
    }
}

/// The TLS ports and their certificates.
#[derive(Debug)]
pub(crate) struct Tls {
    pub(crate) pulsar: u16,
    pub(crate) web: u16,
    pub(crate) certificates: Certificates,
}

/// The settings that differ between servers.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) ports: Ports,
    pub(crate) proxied: Vec<Proxied>,
    pub(crate) tls: Option<Tls>,
    /// The signing key, if clients must authenticate with a token.
    pub(crate) secret: Option<Secret>,
    /// Lines that override the defaults.
    pub(crate) extra: String,
}

impl Settings {
    pub(crate) fn text(&self) -> String {
        let Ports { pulsar, web, .. } = self.ports;
        let mut advertised = format!("{OPERATOR}:pulsar://127.0.0.1:{pulsar}");
        let mut bound = String::new();
        let mut secured = String::new();
        if let Some(Tls { pulsar, web, certificates }) = &self.tls {
            // Advertise the name in the certificate. Writing to a String cannot fail.
            let _ = write!(advertised, ",{OPERATOR}:pulsar+ssl://localhost:{pulsar}");
            let _ = writeln!(
                secured,
                "brokerServicePortTls={pulsar}\nwebServicePortTls={web}\ntlsCertificateFilePath={}\n\
                 tlsKeyFilePath={}\ntlsTrustCertsFilePath={}",
                certificates.server_certificate().display(),
                certificates.server_key().display(),
                certificates.authority().display(),
            );
        }
        if let Some(secret) = &self.secret {
            secured += &with_tokens(secret);
        }
        for (number, proxied) in self.proxied.iter().enumerate() {
            let _ = write!(advertised, ",proxied_{number}:pulsar://127.0.0.1:{}", proxied.advertised);
            let _ = write!(bound, ",proxied_{number}:pulsar://127.0.0.1:{}", proxied.port);
        }
        format!(
            "{COMMON}{BOOKIE}brokerServicePort={pulsar}\nwebServicePort={web}\nbindAddress=127.0.0.1\n\
             advertisedAddress=127.0.0.1\ninternalListenerName={OPERATOR}\nadvertisedListeners={advertised}\n\
             bindAddresses={}\n{secured}{}\n",
            bound.trim_start_matches(','),
            self.extra,
        )
    }
}

/// The broker also connects to itself, so it needs a token too.
fn with_tokens(secret: &Secret) -> String {
    let broker = "org.apache.pulsar.broker.authentication.AuthenticationProviderToken";
    let client = "org.apache.pulsar.client.impl.auth.AuthenticationToken";
    format!(
        "authenticationEnabled=true\nauthorizationEnabled=true\nauthenticationProviders={broker}\n\
         tokenSecretKey={}\nsuperUserRoles={SUPERUSER}\nbrokerClientAuthenticationPlugin={client}\n\
         brokerClientAuthenticationParameters=token:{}\n",
        secret.setting(),
        secret.token(SUPERUSER),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        Settings {
            ports: Ports { pulsar: 1, web: 2, bookie: 3 },
            proxied: vec![Proxied { port: 4, advertised: 5 }, Proxied { port: 6, advertised: 7 }],
            tls: None,
            secret: None,
            extra: "journalSyncData=false".to_owned(),
        }
    }

    #[test]
    fn proxied_listener_advertises_the_proxy_port() {
        let text = settings().text();
        let bound = "proxied_0:pulsar://127.0.0.1:4,proxied_1:pulsar://127.0.0.1:6";
        assert!(text.contains(&format!("\nbindAddresses={bound}\n")), "{text}");
        let advertised =
            "operator:pulsar://127.0.0.1:1,proxied_0:pulsar://127.0.0.1:5,proxied_1:pulsar://127.0.0.1:7";
        assert!(text.contains(&format!("\nadvertisedListeners={advertised}\n")), "{text}");
    }

    #[test]
    fn docker_has_the_same_settings() {
        let compose = include_str!("../../../../../docker/pulsar/compose.yaml").replace('"', "");
        for setting in COMMON.lines() {
            let (name, value) = setting.split_once('=').unwrap();
            let variable = format!("PULSAR_PREFIX_{name}: {value}\n");
            assert!(compose.contains(&variable), "{variable}");
        }
    }

    #[test]
    fn extra_settings_follow_the_defaults() {
        let text = settings().text();
        assert!(text.find("journalSyncData=true").unwrap() < text.find("journalSyncData=false").unwrap());
    }
}
