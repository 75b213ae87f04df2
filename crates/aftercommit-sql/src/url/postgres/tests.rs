use std::time::Duration;

use super::*;

#[test]
fn driver_keys_are_accepted_and_unknown_keys_are_rejected() {
    let values = "sslmode=require&ssl-mode=disable&sslrootcert=a&ssl-root-cert=a&ssl-ca=a&sslcert=a&ssl-cert=a\
            &sslkey=a&ssl-key=a&statement-cache-capacity=1&host=h&hostaddr=127.0.0.1&port=1&dbname=d&user=u&password=p\
            &application_name=a&options=-c%20a%3Db&options[search_path]=x";
    let server = postgres_server(&format!("postgres://h/d?{values}")).unwrap();
    assert_eq!((server.get_port(), server.get_application_name()), (1, Some("a")));
    assert_eq!(values.split('&').count(), keys::DRIVER.len() + 1);
    for key in ["sslmod", "SSLMODE", "conect_timeout", "channelbinding"] {
        let error = postgres_server(&format!("postgres://u:p@h/d?sslmode=require&{key}=secret"));
        let text = error.unwrap_err().to_string();
        assert!(text.contains(&format!("{key:?}")) && !text.contains("secret"), "{text}");
    }
    assert!(
        ["options[]", "options[x"]
            .iter()
            .all(|key| postgres_server(&format!("postgres://h/d?{key}=1")).is_err())
    );
}

/// Goes through sqlx, so that a change in its keys shows up here.
#[test]
fn invalid_value_error_names_its_key() {
    for key in [
        "sslmode",
        "statement-cache-capacity",
        "port",
        "hostaddr",
        "connect_timeout",
        "channel_binding",
        "pgbouncer",
    ] {
        let text = postgres_server(&format!("postgres://h/d?{key}=secret")).unwrap_err().to_string();
        assert!(text.contains(&format!("{key:?}")) && !text.contains("secret"), "{text}");
    }
}

#[test]
fn unencoded_password_error_explains_the_fix_and_omits_the_password() {
    for password in ["sec/ret", "1/sec@ret", "sec?ret", "1?ret", "sec#ret", "1#ret", "sec/r@t", "%ff"] {
        let text = postgres_server(&format!("postgres://u:{password}@h/d")).unwrap_err().to_string();
        assert!(text.contains("%2F") && text.contains("%40"), "{password}: {text}");
        assert!(!text.contains("sec") && !text.contains("ret"), "{password}: {text}");
    }
    // These passwords parse correctly.
    for password in ["a@b", "a:b", "a%2Fb", ""] {
        assert_eq!(postgres_server(&format!("postgres://u:{password}@h/d")).unwrap().get_host(), "h");
    }
}

#[test]
fn other_urls_are_rejected() {
    for url in ["", "secret", "postgres:secret", "mysql://u:secret@h/d", "postgres://u:secret@h:x/d"] {
        let text = postgres_server(url).unwrap_err().to_string();
        assert!(text.starts_with("the PostgreSQL URL is not valid: ") && !text.contains("secret"), "{text}");
    }
    postgres_server("postgresql:///d?host=/var/run/postgresql").unwrap();
}

fn parsed(url: &str) -> (PgUrl, Vec<String>) {
    PgUrl::with_warnings(url).unwrap_or_else(|error| panic!("{url}: {error}"))
}

#[test]
fn hosts_are_read_as_libpq_reads_them() {
    for (url, expected) in [
        ("postgresql://u:p@a:1,b:2/d", &["u@a:1", "u@b:2"][..]),
        ("postgresql://u:p%40@/d?host=a&port=1", &["u@a:1"]),
        ("postgresql://u@:1/d?host=a,b", &["u@a:1", "u@b:1"]),
        ("postgresql://u@:9/d?host=a,b&port=1,2", &["u@a:1", "u@b:2"]),
        ("postgresql://u:p,q@a:1/d", &["u@a:1"]),
    ] {
        let describe = |server: &PgConnectOptions| {
            format!("{}@{}:{}", server.get_username(), server.get_host(), server.get_port())
        };
        assert_eq!(parsed(url).0.servers.iter().map(describe).collect::<Vec<_>>(), expected, "{url}");
    }
    assert!(postgres_server("postgresql:///d?host=a,b,c&port=1,2").is_err());
}

#[test]
fn tls_requirement_is_never_weakened() {
    for (query, mode, warning) in [
        ("sslmode=require&channel_binding=require", "VerifyFull", Some("channel binding")),
        ("sslmode=verify-full&channel_binding=require", "VerifyFull", None),
        ("sslmode=require&channel_binding=prefer", "Require", None),
        ("sslrootcert=system", "VerifyFull", None),
        ("sslmode=require&sslaccept=strict", "VerifyFull", None),
        ("sslmode=require&sslrootcert=ca.pem", "VerifyFull", None),
        ("sslmode=verify-ca&sslrootcert=ca.pem", "VerifyFull", None),
        ("sslmode=verify-ca", "VerifyFull", None),
        ("sslmode=require&sslcert=ca.pem", "VerifyFull", None),
        ("sslmode=require&sslcert=client.pem&sslkey=client.key", "Require", None),
        ("sslrootcert=ca.pem", "VerifyFull", None),
        ("sslmode=disable&sslrootcert=ca.pem", "Disable", None),
        ("ssl=true", "Require", None),
        ("sslmode=require&supa=base-pooler.x", "Require", Some("supa is ignored")),
    ] {
        let (url, warnings) = parsed(&format!("postgres://u:p@h/d?{query}"));
        assert_eq!(format!("{:?}", url.servers[0].get_ssl_mode()), mode, "{query}");
        assert_eq!(warnings.len(), usize::from(warning.is_some()), "{query}: {warnings:?}");
        assert!(warning.is_none_or(|warning| warnings[0].contains(warning)), "{query}: {warnings:?}");
    }
    for query in [
        "channel_binding=require&sslmode=disable",
        "gssencmode=require",
        "require_auth=scram-sha-256",
        "sslcrl=revoked.pem",
        "ssl_min_protocol_version=TLSv1.3",
        "target_session_attrs=standby",
    ] {
        let error = postgres_server(&format!("postgres://h/d?{query}")).unwrap_err().to_string();
        assert!(error.contains(query.split_once('=').unwrap().0), "{error}");
    }
}

#[test]
fn prisma_keys_are_honoured() {
    let (url, _) =
        parsed("postgresql://u:p@h/d?schema=Shop&connection_limit=20&pool_timeout=3&connect_timeout=4");
    assert_eq!((url.schema.as_deref(), url.pool_size), (Some("Shop"), Some(20)));
    assert_eq!(
        [url.pool_timeout, url.connect_timeout],
        [3, 4].map(|seconds| Some(Duration::from_secs(seconds)))
    );
    assert_eq!(url.servers[0].get_options(), Some(r#"-c search_path="Shop""#));

    let (url, warnings) = parsed("postgresql://u:p@h:6543/d?pgbouncer=true&connection_limit=1&schema=public");
    assert_eq!((url.is_pooled, url.pool_size, url.servers[0].get_options()), (true, Some(5), None));
    assert_eq!(warnings.len(), 1, "{warnings:?}");
}
