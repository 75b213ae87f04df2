//! The configuration and command line of one server.

use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use super::{Certificates, JARS, MAIN, Operator};
use crate::error::Result;
use crate::files::write;
use crate::ports::must_be_free;
use crate::process::detached;
use crate::services::jars::temporary_folder_option;
use crate::services::{Identity, Server};
use crate::wait::Progress;

/// The superuser of a node with [`access_keys`](super::NodeOptions::access_keys).
pub const ACCESS_KEY: &str = "operator";
/// The secret key of [`ACCESS_KEY`].
pub const SECRET_KEY: &str = "operator-secret";

/// The JDK packages that RocketMQ's memory-mapped store needs.
const ACCESS: [&str; 3] = [
    "--add-exports=java.base/jdk.internal.ref=ALL-UNNAMED",
    "--add-opens=java.base/java.nio=ALL-UNNAMED",
    "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
];

/// Each listener generates a self-signed certificate, which no client accepts. With the default key size, that takes
/// most of the start time.
const SHORT_KEYS: [&str; 2] = [
    "-Dio.netty.handler.ssl.util.selfSignedKeyStrength=1024",
    "-Dio.grpc.netty.shaded.io.netty.handler.ssl.util.selfSignedKeyStrength=1024",
];

/// The defaults preallocate gigabytes, create a topic for a misspelt name, and spend a third of a core on writing the
/// timer's checkpoint every second.
const STORE: &str = "mappedFileSizeCommitLog=67108864\nmappedFileSizeConsumeQueue=600000\n\
    maxHashSlotNum=50000\nmaxIndexNum=200000\nautoCreateTopicEnable=false\ntimerFlushIntervalMs=30000";

#[derive(Clone, Copy, Debug)]
pub(super) struct Ports {
    pub(super) grpc: u16,
    pub(super) name_server: u16,
    /// The broker also listens two below this port.
    pub(super) broker: u16,
    pub(super) replication: u16,
    pub(super) operator: u16,
}

impl Ports {
    pub(super) fn url(self) -> String {
        format!("rocketmq://127.0.0.1:{}?nameserver=127.0.0.1:{}", self.grpc, self.name_server)
    }

    pub(super) fn operator_url(self) -> String {
        format!("http://127.0.0.1:{}", self.operator)
    }
}

/// One JVM with name server, broker and proxy.
#[derive(Debug)]
pub struct RocketMqServer {
    pub(super) folder: PathBuf,
    pub(super) ports: Ports,
    /// Lines for broker.conf.
    pub(super) broker_config: String,
    /// An object with settings for proxy.json.
    pub(super) proxy_config: Value,
    pub(super) certificates: Option<Certificates>,
    pub(super) access_keys: bool,
    /// Options of the JVM.
    pub(super) java: Vec<String>,
}

impl RocketMqServer {
    /// The broker and the proxy read the same authentication settings, each from its own file.
    fn authentication(&self) -> Vec<(&'static str, String)> {
        if !self.access_keys {
            return Vec::new();
        }
        let provider = "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider";
        let login = json!({"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY});
        vec![
            ("authenticationEnabled", "true".to_owned()),
            ("authenticationMetadataProvider", provider.to_owned()),
            ("initAuthenticationUser", json!({"username": ACCESS_KEY, "password": SECRET_KEY}).to_string()),
            ("innerClientAuthenticationCredentials", login.to_string()),
        ]
    }

    fn broker_conf(&self) -> String {
        let Ports { broker, replication, .. } = self.ports;
        let authentication: String =
            self.authentication().iter().map(|(name, value)| format!("{name}={value}\n")).collect();
        format!(
            "brokerName=broker-a\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nbindAddress=127.0.0.1\n\
             listenPort={broker}\nhaListenPort={replication}\n{STORE}\n{authentication}{}\n",
            self.broker_config
        )
    }

    fn proxy_json(&self) -> String {
        let mut config = json!({
            "proxyMode": "local",
            "grpcServerPort": self.ports.grpc,
            "namesrvAddr": format!("127.0.0.1:{}", self.ports.name_server),
            "brokerConfigPath": "broker.conf",
            "localServeAddr": "127.0.0.1",
        });
        if let Some(certificates) = &self.certificates {
            config["tlsTestModeEnable"] = false.into();
            config["tlsCertPath"] = json!(certificates.server_certificate());
            config["tlsKeyPath"] = json!(certificates.server_key());
        }
        for (name, value) in self.authentication() {
            config[name] = value.into();
        }
        if self.access_keys {
            // The proxy would otherwise open the broker's user database a second time.
            config["authenticationMetadataProvider"] =
                "org.apache.rocketmq.proxy.auth.ProxyAuthenticationMetadataProvider".into();
        }
        for (name, value) in self.proxy_config.as_object().into_iter().flatten() {
            config[name] = value.clone();
        }
        config.to_string()
    }
}

impl Server for RocketMqServer {
    fn identity(&self) -> Identity<'_> {
        Identity { name: "rocketmq", folder: &self.folder, port: self.ports.grpc }
    }

    fn prepare(&self, _progress: Progress<'_>) -> Result<Command> {
        let Ports { grpc, name_server, broker, replication, operator } = self.ports;
        for port in [grpc, name_server, broker, broker - 2, replication, operator] {
            must_be_free(port, "RocketMQ")?;
        }
        let temporary = temporary_folder_option(&self.folder)?;
        for (name, text) in [
            ("namesrv.conf", format!("bindAddress=127.0.0.1\nlistenPort={name_server}\n")),
            ("broker.conf", self.broker_conf()),
            ("proxy.json", self.proxy_json()),
            ("logback.xml", include_str!("logback.xml").to_owned()),
        ] {
            write(&self.folder.join(name), &text)?;
        }
        let folder = self.folder.display();
        let mut options =
            [&self.java[..], &ACCESS.map(str::to_owned), &SHORT_KEYS.map(str::to_owned)].concat();
        options.extend([
            format!("-Duser.home={folder}"),
            format!("-Drocketmq.home.dir={folder}"),
            temporary,
            format!("-Drmq.logback.configurationFile={folder}/logback.xml"),
            format!("-Drocketmq.namesrv.addr=127.0.0.1:{name_server}"),
            "-Dsun.net.httpserver.nodelay=true".to_owned(),
        ]);
        let mut java = JARS.program(MAIN, &options, detached("java", None))?;
        java.current_dir(&self.folder).arg(operator.to_string());
        Ok(java)
    }

    fn probe(&self) -> Result<()> {
        Operator::at(&self.ports.operator_url()).names().map(drop)
    }
}
