//! Authentication and authorization.

use aftercommit::admin::Admin;
use aftercommit::console::axum::{self, Router, extract::Request, middleware::map_request};
use aftercommit::console::{Access, User};
use aftercommit::sql::SqliteInbox;
use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::{Console, href, send};
use crate::run::Home;
use crate::service::query;

const DATABASE: &str = "sqlite:shop.db";

/// Taken from the router's source, so that a new route is tested too.
fn routes() -> Vec<&'static str> {
    let routes = include_str!("../../../../aftercommit-console/src/pages.rs").split(".route(\"/").skip(1);
    let routes = Vec::from_iter(routes.map(|rest| rest.split('"').next().unwrap()).chain(["unknown"]));
    assert!(routes.len() > 20, "{routes:?}");
    routes
}

/// A database with a record of the consumer `billing`, and its URL.
fn home() -> (Home, String) {
    let home = Home::new();
    home.migrate(DATABASE);
    let url = home.url("sqlite", "shop.db");
    query(&url, "INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('billing', 'm')");
    (home, url)
}

#[test]
fn every_route_refuses_a_missing_or_wrong_token() {
    let (home, _) = home();
    let [console, other] = [(); 2].map(|()| Console::start(&home, &["console", "--database", DATABASE]));
    let cookie = |console: &Console| {
        send("GET", &console.link, &[], "").header("set-cookie").split(';').next().unwrap().to_owned()
    };
    let (own, foreign, wrong) = (cookie(&console), cookie(&other), other.bearer());
    let empty = format!("{}=", own.split('=').next().unwrap());
    for route in routes() {
        for method in ["GET", "POST"] {
            for credential in
                [("accept", "*/*"), ("authorization", &wrong), ("cookie", &foreign), ("cookie", &empty)]
            {
                let url = console.url(&format!("{route}?token=&consumer=billing"));
                let reply = send(method, &url, &[credential, ("sec-fetch-site", "same-origin")], "");
                assert_eq!(reply.status, 401, "{method} {route} {credential:?}");
            }
        }
        let reply = send("GET", &console.url(route), &[("cookie", &format!("{foreign}; {own}"))], "");
        let policy = reply.header("content-security-policy");
        assert!(
            reply.status != 401 && policy.contains("script-src 'self';") && !policy.contains("unsafe"),
            "{route}"
        );
    }
    let entered = send("GET", &console.link.replace("/?", "/search?id=m&"), &[], "");
    assert_eq!(entered.header("location"), "./search?id=m");
    assert!(entered.header("set-cookie").ends_with("; HttpOnly; SameSite=Lax"));
    assert!(!console.service.stop().contains(own.split('=').nth(1).unwrap()), "the token is in the log");
}

#[test]
fn foreign_hosts_and_origins_are_refused() {
    let (home, url) = home();
    let console = Console::start(&home, &["console", "--database", DATABASE, "--allow-host", "console.test"]);
    let status = |method, page, headers: &[(&str, &str)]| {
        send(method, &console.url(page), &[headers, &[("authorization", &console.bearer())]].concat(), "")
            .status
    };
    for (host, expected) in
        [("other.test", 403), ("localhost.other.test", 403), ("Console.test:8443", 200), ("[::1]:9", 200)]
    {
        assert_eq!(status("GET", "audit", &[("host", host)]), expected, "{host}");
    }
    let (pause, own) = ("pause?consumer=billing", console.url("").trim_end_matches('/').to_owned());
    for headers in [
        &[][..],
        &[("origin", "null")],
        &[("origin", "http://127.0.0.1:1")],
        &[("origin", &own), ("sec-fetch-site", "same-site")],
        &[("sec-fetch-site", "cross-site")],
    ] {
        assert_eq!(status("POST", pause, headers), 403, "{headers:?}");
    }
    assert_eq!(status("GET", pause, &[]), 200);
    assert_eq!(
        query(&url, "SELECT reason FROM inbox_pauses UNION ALL SELECT action FROM inbox_audit"),
        [""; 0]
    );
    // The others come through a proxy that replaces the host.
    assert_eq!(console.post(pause, "reason=upgrade").status, 303);
    for origin in [&own, "http://console.test", "http://console.test:8760"] {
        assert_eq!(status("POST", pause, &[("origin", origin)]), 303, "{origin}");
    }
    assert_eq!(query(&url, "SELECT reason FROM inbox_pauses"), ["upgrade"]);
    home.run(&["console", "--database", DATABASE, "--table-prefix", "other_"])
        .expect_stderr(3, "--table-prefix");
}

#[test]
fn read_only_console_refuses_every_change_and_offers_none() {
    let (home, url) = home();
    let console = Console::start(&home, &["console", "--database", DATABASE, "--read-only"]);
    for route in routes() {
        assert_eq!(
            console.post(&format!("{route}?consumer=billing&action=discard&id=1"), "").status,
            403,
            "{route}"
        );
    }
    assert!(!console.shows("overview", "billing").contains("pause?"));
    query(
        &url,
        "INSERT INTO outbox_scheduled (event_id, destination, not_before) VALUES ('s1', 'orders', '2100-01-01T00:00:00.000Z')",
    );
    for page in ["outbox?view=scheduled", "event?id=s1"] {
        assert!(!console.shows(page, "s1").contains("selected"), "{page}");
    }
    assert_eq!(query(&url, "SELECT action FROM inbox_audit"), [""; 0]);
}

#[test]
fn non_loopback_address_needs_credentials_that_identify_the_operator() {
    let (home, url) = home();
    for command in [&["console", "--database", DATABASE][..], &["demo", "--console"]] {
        home.run(&[command, &["--listen", "0.0.0.0:0"]].concat()).expect_stderr(2, "needs credentials");
    }
    home.write("users.txt", "alice:first-password\r\nbob:second:pässword\r\n");
    let console = Console::start(&home, &["console", "--database", DATABASE, "--credentials", "users.txt"]);
    let request = |method, page, credential: &str| {
        let basic = format!("Basic {}", BASE64_STANDARD.encode(credential));
        send(method, &console.url(page), &[("authorization", &basic), ("sec-fetch-site", "same-origin")], "")
    };
    for route in routes() {
        let reply = request("GET", route, "bob:first-password");
        assert!(reply.status == 401 && reply.header("www-authenticate").starts_with("Basic "), "{route}");
    }
    assert_eq!(request("POST", "pause?consumer=billing", "bob:second:pässword").status, 303);
    assert_eq!(
        query(&url, "SELECT operator || ' ' || origin || ' ' || action FROM inbox_audit"),
        ["bob console pause"]
    );
}

#[test]
fn router_mounts_under_a_service_path_and_its_authentication() {
    let ((home, url), runtime) = (home(), tokio::runtime::Runtime::new().unwrap());
    let origin = runtime.block_on(async {
        let store = SqliteInbox::open(home.path("shop.db"), Default::default()).await.unwrap();
        let identify = async |mut request: Request| {
            let name = request.headers().get("x-user").map(|name| name.to_str().unwrap().to_owned());
            let user =
                name.map(|name| if name == "guest" { User::new(name).read_only() } else { User::new(name) });
            user.map(|user| request.extensions_mut().insert(user));
            request
        };
        let admin = Admin::new(store.clone(), store.outbox()).unwrap();
        let console = || aftercommit::console::Console::new(admin.clone(), Access::delegated()).router();
        let app = Router::new()
            .nest_service("/a/messages", console())
            .nest("/b/messages", console())
            .layer(map_request(identify));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let origin = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, app).into_future());
        origin
    });
    let request = |method, path: &str, user| {
        send(method, &format!("{origin}{path}"), &[("x-user", user), ("sec-fetch-site", "same-origin")], "")
    };
    assert_eq!(request("GET", "/a/messages/", "carol").header("location"), "overview");
    for prefix in ["/a/messages", "/b/messages"] {
        assert_eq!(send("GET", &format!("{origin}{prefix}/overview"), &[], "").status, 401);
        assert_eq!(request("GET", prefix, "carol").header("location"), "./messages/overview");
        let page = request("GET", &format!("{prefix}/overview"), "carol").text();
        assert!(!page.contains("=\"/") && !page.contains("=\"http"), "a link is not relative: {page}");
        assert_eq!(request("GET", &format!("{prefix}/{}", href(&page, "console.css")), "carol").status, 200);
        let pause = format!("{prefix}/{}", href(&page, "pause?"));
        assert_eq!(["guest", "carol"].map(|user| request("POST", &pause, user).status), [403, 303]);
        assert_eq!(
            request("POST", &pause.replace("pause", "resume"), "carol").header("location"),
            "overview"
        );
    }
    assert_eq!(query(&url, "SELECT DISTINCT operator FROM inbox_audit"), ["carol"]);
}

#[test]
fn prefix_covers_every_page_and_only_the_probe_is_open() {
    let (home, url) = home();
    for (given, prefix) in [("ops/v1.0/", "/ops/v1.0"), ("/healthz/x", "/healthz/x"), ("/", "")] {
        let console = Console::start(&home, &["console", "--database", DATABASE, "--path-prefix", given]);
        let base = console.url("");
        let origin = base.strip_suffix(&format!("{prefix}/")).unwrap();
        for probe in [format!("{origin}/healthz"), format!("{origin}/readyz"), console.url("healthz")] {
            let reply = send("GET", &probe, &[("host", "balancer.test")], "");
            assert_eq!((reply.status, &*reply.text()), (200, "ok\n"), "{probe}");
            assert_eq!(send("HEAD", &probe, &[], "").status, 200);
        }
        for route in routes().into_iter().chain(["healthz/audit"]) {
            assert_eq!(send("GET", &console.url(route), &[], "").status, 401, "{route}");
        }
        assert_eq!(console.get("").header("location"), "overview");
        assert_eq!(console.get(&href(&console.shows("failures", "billing"), "console.css")).status, 200);
        assert_eq!(console.post("pause?consumer=billing", "").header("location"), "overview");
        if let Some((_, last)) = prefix.rsplit_once('/') {
            let get =
                |path| send("GET", &format!("{origin}{path}"), &[("authorization", &console.bearer())], "");
            assert_eq!(get(prefix).header("location"), format!("./{last}/overview"));
            assert_eq!(get("/overview").status, 404);
        }
    }
    assert_eq!(query(&url, "SELECT action FROM inbox_audit"), ["pause"; 3]);
    for prefix in ["https://shop.test/ops", "/a//b", "/../a", "/{id}", "/ops/*", "/a b"] {
        home.run(&["console", "--database", DATABASE, "--path-prefix", prefix])
            .expect_stderr(2, "such as /ops/messages");
    }
}
