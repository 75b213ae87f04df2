//! Logins, with and without TLS.

use std::process::Command;

use aftercommit_core::driver::chain;
use aftercommit_sql::MySqlInbox;
use aftercommit_sql::driver::mysql_server;
use test_servers::services::mysql::{Flavor, Node, NodeOptions};

#[test]
fn cleartext_login_requires_tls() {
    let parse = |query: &str| mysql_server(&format!("mysql://app:secret@db/shop?{query}"));
    for (query, mode, is_enabled) in [
        ("enable-cleartext-plugin=true", "Required", true),
        ("allowCleartextPasswords=1&tls=true", "VerifyIdentity", true),
        ("enable_cleartext_plugin=ON&ssl-ca=/ca.pem", "VerifyIdentity", true),
        ("enable-cleartext-plugin=false", "Preferred", false),
        ("", "Preferred", false),
    ] {
        let server = parse(query).unwrap();
        assert_eq!(format!("{:?}", server.get_ssl_mode()), mode, "{query}");
        assert!(format!("{server:?}").contains(&format!("enable_cleartext_plugin: {is_enabled}")), "{query}");
    }
    for mode in ["ssl-mode=DISABLED", "ssl-mode=PREFERRED", "tls=false", "ssl-mode=REQUIRED&tls=preferred"] {
        let error = parse(&format!("enable-cleartext-plugin=true&{mode}")).map(drop).unwrap_err();
        assert!(error.to_string().contains("needs TLS"), "{mode}: {error}");
    }
}

#[test]
fn only_harmless_keys_of_other_clients_are_ignored() {
    let parse = |query: &str| {
        mysql_server(&format!("mysql://app@db/shop?{query}")).map(|server| format!("{server:?}"))
    };
    for query in ["reconnect=true", "serverVersion=8.0.32", "parseTime=true&allowPublicKeyRetrieval=true"] {
        assert_eq!(parse(query).unwrap(), parse("").unwrap(), "{query}");
    }
    for query in [
        "requireSSL=true",
        "serverTimezone=Asia/Shanghai",
        "allowPublicKeyRetrieval=false",
        "allowCleartextPasswords=maybe",
    ] {
        parse(query).expect_err(query);
    }
}

mod private_server {
    use super::*;

    const USERS: &str = "CREATE USER app IDENTIFIED BY 'secret'; CREATE USER strict IDENTIFIED BY 'secret' REQUIRE SSL; \
        GRANT ALL ON aftercommit.* TO app, strict";

    async fn connect(node: &Node, user: &str, query: &str) -> Result<(), String> {
        let url = format!("mysql://{user}:secret@localhost:{}/aftercommit?{query}", node.port());
        let store = MySqlInbox::connect(&url).await.map_err(|error| chain(&error))?;
        store.migrate().await.map_err(|error| chain(&error))
    }

    /// A new server has cached no password.
    #[tokio::test]
    async fn default_url_logs_in_without_tls() {
        let node =
            Node::start(NodeOptions { flavor: Flavor::MySql, extra_config: "tls_version = ''" }).unwrap();
        node.sql(USERS).unwrap();
        connect(&node, "app", "").await.unwrap();
        for query in ["ssl-mode=REQUIRED", "enable-cleartext-plugin=true"] {
            connect(&node, "app", query).await.expect_err(query);
        }
    }

    #[tokio::test]
    async fn version_1_certificate_ends_tls_only_where_it_is_optional() {
        let folder = tempfile::tempdir().unwrap();
        let openssl = |arguments: &str| {
            Command::new("openssl")
                .args(arguments.split(' '))
                .current_dir(&folder)
                .output()
                .unwrap()
                .status
                .success()
        };
        assert!(openssl("req -newkey rsa:2048 -nodes -subj /CN=localhost -keyout key.pem -out request.pem"));
        // The option is new in OpenSSL 3.2, before which version 1 was the default.
        assert!(
            openssl("req -x509v1 -in request.pem -key key.pem -days 2 -out cert.pem")
                || openssl("x509 -req -in request.pem -signkey key.pem -days 2 -out cert.pem")
        );
        let [cert, key] = ["cert.pem", "key.pem"].map(|name| folder.path().join(name).display().to_string());
        let extra_config = &format!("ssl_cert = {cert}\nssl_key = {key}");
        for flavor in [Flavor::MySql, Flavor::MariaDb] {
            let node = Node::start(NodeOptions { flavor, extra_config }).unwrap();
            node.sql(USERS).unwrap();
            let error = connect(&node, "app", "").await.unwrap_err();
            assert!(error.contains("X.509 version 3") && error.contains("ssl-mode=DISABLED"), "{error}");
            assert!(!error.contains("secret"), "{error}");
            connect(&node, "app", "ssl-mode=DISABLED").await.unwrap();
            connect(&node, "strict", "ssl-mode=DISABLED").await.unwrap_err();
            let ca = format!("ssl-ca={cert}&ssl-mode=PREFERRED");
            for query in ["ssl-mode=REQUIRED", "ssl-mode=VERIFY_CA", "enable-cleartext-plugin=true", &ca] {
                connect(&node, "app", query).await.expect_err(query);
            }
        }
    }
}
