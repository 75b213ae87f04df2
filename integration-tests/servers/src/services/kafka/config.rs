//! server.properties.

use std::fmt::Write;
use std::path::Path;

use super::listener::{Listener, User};
use crate::services::certificates::Certificates;

/// The settings common to the shared server, private nodes and `docker/kafka`: a single broker, no initial rebalance
/// delay, and retention and compaction within seconds.
///
/// The broker session timeout stays at Kafka's default, because a shorter one would fence the only broker on a busy
/// machine. A killed broker can therefore register again only after its previous session has expired.
const COMMON: &str = "\
auto.create.topics.enable=false
broker.session.timeout.ms=9000
broker.heartbeat.interval.ms=400
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=500
group.consumer.min.session.timeout.ms=500
group.consumer.min.heartbeat.interval.ms=100
offsets.topic.replication.factor=1
offsets.topic.num.partitions=4
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=4
transaction.abort.timed.out.transaction.cleanup.interval.ms=500
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=4
log.initial.task.delay.ms=500
log.retention.check.interval.ms=500
log.segment.delete.delay.ms=1000
log.cleaner.backoff.ms=200
log.cleaner.dedupe.buffer.size=16777216
";

/// The settings that differ between servers.
#[derive(Debug)]
pub(crate) struct Settings {
    /// The first one is for the operator and for inter-broker traffic.
    pub(crate) listeners: Vec<Listener>,
    /// The port of the controller, which only the broker itself connects to.
    pub(crate) controller: u16,
    /// `user_NAME="PASSWORD"` for PLAIN.
    pub(crate) logins: String,
    pub(crate) certificates: Option<Certificates>,
    /// Lines that override the defaults.
    pub(crate) extra: String,
}

impl Settings {
    pub(crate) fn text(&self, data: &Path) -> String {
        let each = |show: &dyn Fn(&Listener) -> String| {
            self.listeners.iter().map(show).collect::<Vec<_>>().join(",")
        };
        let controller = self.controller;
        let operator = self.listeners.first().map_or("", |listener| &listener.name);
        let mut text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@127.0.0.1:{controller}\n\
             controller.listener.names=CONTROLLER\ninter.broker.listener.name={operator}\n\
             listeners={},CONTROLLER://127.0.0.1:{controller}\nadvertised.listeners={}\n\
             listener.security.protocol.map={},CONTROLLER:PLAINTEXT\nlog.dirs={}\n{COMMON}",
            each(&|l| format!("{}://127.0.0.1:{}", l.name, l.port)),
            each(&|l| format!("{}://{}", l.name, l.advertised)),
            each(&|l| format!("{}:{}", l.name, l.protocol())),
            data.display(),
        );
        for listener in self.listeners.iter().skip(1) {
            self.secure(listener, &mut text);
        }
        text + &self.extra + "\n"
    }

    fn secure(&self, listener: &Listener, text: &mut String) {
        let prefix = format!("listener.name.{}", listener.name.to_lowercase());
        // There may be many listeners, each with few clients. Writing to a String cannot fail.
        let _ = writeln!(text, "{prefix}.num.network.threads=1");
        if let (true, Some(files)) = (listener.security.is_some_and(|s| s.is_tls()), &self.certificates) {
            let _ = writeln!(
                text,
                "{prefix}.ssl.keystore.type=PEM\n{prefix}.ssl.keystore.location={}\n\
                 {prefix}.ssl.truststore.type=PEM\n{prefix}.ssl.truststore.location={}\n\
                 {prefix}.ssl.client.auth=requested",
                files.server().display(),
                files.authority().display(),
            );
        }
        if listener.security.is_some_and(|s| s.is_sasl()) {
            let module = "org.apache.kafka.common.security";
            let _ = writeln!(
                text,
                "{prefix}.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER\n\
                 {prefix}.oauthbearer.sasl.jaas.config={module}.oauthbearer.OAuthBearerLoginModule required \
                 unsecuredLoginStringClaim_sub=\"broker\";\n\
                 {prefix}.plain.sasl.jaas.config={module}.plain.PlainLoginModule required {};",
                self.logins
            );
            for mechanism in ["scram-sha-256", "scram-sha-512"] {
                let _ = writeln!(
                    text,
                    "{prefix}.{mechanism}.sasl.jaas.config={module}.scram.ScramLoginModule required;"
                );
            }
        }
    }
}

/// The users in the format of PLAIN's login module.
pub(crate) fn logins(users: &[User<'_>]) -> String {
    let login = |user: &User<'_>| format!("user_{}=\"{}\"", user.name, user.password);
    users.iter().map(login).collect::<Vec<_>>().join(" ")
}

/// The users as arguments of `kafka-storage format`, which stores SCRAM credentials.
pub(crate) fn scram(users: &[User<'_>]) -> Vec<String> {
    let mechanisms = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
    let credentials = users.iter().flat_map(|user| {
        mechanisms.map(|mechanism| format!("{mechanism}=[name={},password={}]", user.name, user.password))
    });
    credentials.flat_map(|credential| ["--add-scram".to_owned(), credential]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::kafka::{Proxied, Security};

    fn settings() -> Settings {
        let listeners = vec![
            Listener::plain("OPERATOR", 1),
            Listener::proxied(0, Proxied { port: 2, advertised: 3 }),
            Listener::secured(Security::Sasl, 4),
        ];
        let logins = logins(&[User { name: "alice", password: "secret" }]);
        Settings {
            listeners,
            controller: 9,
            logins,
            certificates: None,
            extra: "log.cleaner.backoff.ms=1".to_owned(),
        }
    }

    #[test]
    fn proxied_listener_advertises_the_proxy_port() {
        let text = settings().text(Path::new("/data"));
        let line = |start: &str| text.lines().find(|line| line.starts_with(start)).unwrap().to_owned();
        let bound = "OPERATOR://127.0.0.1:1,PROXIED_0://127.0.0.1:2,SASL://127.0.0.1:4";
        assert_eq!(line("listeners="), format!("listeners={bound},CONTROLLER://127.0.0.1:9"));
        let advertised = "OPERATOR://127.0.0.1:1,PROXIED_0://127.0.0.1:3,SASL://localhost:4";
        assert_eq!(line("advertised.listeners="), format!("advertised.listeners={advertised}"));
        assert!(line("listener.security").contains("PROXIED_0:PLAINTEXT,SASL:SASL_PLAINTEXT"));
        assert!(line("listener.name.sasl.plain").contains("user_alice=\"secret\""));
    }

    #[test]
    fn docker_has_the_same_settings() {
        let compose = include_str!("../../../../../docker/kafka/compose.yaml").replace('"', "");
        for setting in COMMON.lines() {
            let (name, value) = setting.split_once('=').unwrap();
            let variable = format!("KAFKA_{}: {value}\n", name.to_uppercase().replace('.', "_"));
            assert!(compose.contains(&variable), "{variable}");
        }
    }

    #[test]
    fn extra_settings_follow_the_defaults() {
        let text = settings().text(Path::new("/data"));
        assert!(text.find("backoff.ms=200").unwrap() < text.find("backoff.ms=1\n").unwrap());
    }
}
