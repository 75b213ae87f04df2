use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use aftercommit_core::{Failure, FailureClass, Message};
use aftercommit_http::Endpoint;
use aftercommit_inbox::driver::lease::{NoResponse, Refused};
use aftercommit_inbox::lease::Throttled;

use crate::post;
use crate::server::{Reply, Server, status};

async fn result(reply: impl Fn() -> Reply + Send + Sync + 'static) -> Result<(), Failure> {
    let server = Server::start(move |_| reply()).await;
    let endpoint = Endpoint::new(&server.url()).unwrap().timeout(Duration::from_secs(4)).unwrap();
    let result = post(&endpoint, &Message::new("{}"), "1").await;
    let is_lost = result.as_ref().is_err_and(|failure| failure.reason().contains("connection closed"));
    assert!(server.requests().len() <= if is_lost { 3 } else { 1 }, "{result:?}");
    result
}

#[tokio::test]
async fn status_decides_the_class() {
    for code in [200, 201, 202, 299] {
        result(move || status(code, "", "")).await.unwrap();
    }
    for code in [301, 302, 307, 400, 401, 403, 404, 409, 410, 413, 415, 422, 429, 500, 502, 503, 504] {
        let failure = result(move || status(code, "location: /orders\r\n", "why")).await.unwrap_err();
        let is_poison = [400, 413, 415, 422].contains(&code);
        assert_eq!(failure.class(), if is_poison { FailureClass::Poison } else { FailureClass::Transient });
        assert_eq!(failure.find::<Throttled>().is_some(), code == 429);
        assert_eq!(failure.find::<Refused>().is_some(), is_poison);
        let may_be_running = [502, 504].contains(&code).then_some(code == 504);
        assert_eq!(failure.find::<NoResponse>().map(|it| it.may_be_running), may_be_running);
        let end = if code < 400 { "use the final URL" } else { ": why" };
        assert!(failure.reason().starts_with(&format!("status {code} ")) && failure.reason().ends_with(end));
    }
}

#[tokio::test]
async fn retry_after_is_honoured_within_limits() {
    let tomorrow = httpdate::fmt_http_date(SystemTime::now() + Duration::from_hours(24));
    for (value, seconds) in [
        ("7", Some(7)),
        ("0", Some(1)),
        ("99999999999999999999999", Some(600)),
        (&tomorrow, Some(600)),
        ("Sun, 06 Nov 1994 08:49:37 GMT", Some(1)),
        ("-1", None),
        ("soon", None),
    ] {
        for code in [429, 503] {
            let header = format!("retry-after: {value}\r\n");
            let failure = result(move || status(code, &header, "")).await.unwrap_err();
            assert_eq!(failure.retry_delay(), seconds.map(Duration::from_secs), "{value}");
        }
    }
}

#[tokio::test]
async fn request_without_a_response_may_have_taken_effect() {
    let (closed, garbled, silent) = tokio::join!(
        result(|| Reply::Close),
        result(|| Reply::Bytes(b"-ERR unknown command\r\n".to_vec())),
        result(|| Reply::Never)
    );
    for (result, may_be_running) in [(closed, false), (garbled, false), (silent, true)] {
        let failure = result.unwrap_err();
        assert_eq!(failure.class(), FailureClass::Transient);
        assert_eq!(failure.find::<NoResponse>().unwrap().may_be_running, may_be_running, "{failure:?}");
    }
}

#[tokio::test]
async fn external_call_has_a_new_connection_and_is_not_resent() {
    let server =
        Server::start(|request| if request.body.is_empty() { Reply::Close } else { status(204, "", "") })
            .await;
    let endpoint = Endpoint::new(&server.url()).unwrap().external();
    post(&endpoint, &Message::new("1"), "1").await.unwrap();
    let failure = post(&endpoint, &Message::default(), "2").await.unwrap_err();
    assert!(failure.find::<NoResponse>().unwrap().may_be_running);
    assert_eq!((server.requests().len(), server.connections()), (2, 2));
}

#[tokio::test]
async fn request_that_meets_a_closing_connection_is_sent_again_on_a_new_one() {
    let requests = AtomicUsize::new(0);
    let closes_second = move |_: &_| match requests.fetch_add(1, Ordering::SeqCst) {
        1 => Reply::Close,
        _ => status(204, "", ""),
    };
    let server = Server::start(closes_second).await;
    let endpoint = Endpoint::new(&server.url()).unwrap();
    for id in ["1", "2"] {
        post(&endpoint, &Message::new(id), id).await.unwrap();
    }
    let bodies = Vec::from_iter(server.requests().into_iter().map(|request| request.body));
    assert_eq!(bodies, [b"1", b"2", b"2"]);
}

#[tokio::test]
async fn error_shows_the_target_of_a_redirect_without_its_secrets() {
    for (location, expected) in [
        ("/en/orders/", "/en/orders/, which"),
        (
            "https://u:hunter2@shop.example/hunter2hunter2hunter2/in?token=hunter2",
            " https://shop.example/***/in, which",
        ),
    ] {
        let failure =
            result(move || status(308, &format!("location: {location}\r\n"), "")).await.unwrap_err();
        assert!(failure.reason().contains(expected) && !failure.reason().contains("hunter2"), "{failure}");
    }
}

#[tokio::test]
async fn error_shows_the_text_of_a_page() {
    let style = "a > b { color: red } ".repeat(100);
    let page = format!(
        "<!doctype html><title>DisallowedHost\n at /</title><style>{style}</style><script>1 < 2</script><h1>Invalid &#x27;app&#x27;</h1>"
    );
    let failure =
        result(move || status(400, "content-type: text/html; charset=utf-8\r\n", &page)).await.unwrap_err();
    assert!(failure.chain().ends_with("/orders: DisallowedHost at / Invalid 'app'"), "{failure}");
}

#[cfg(not(feature = "tls"))]
#[test]
fn https_is_refused_without_tls() {
    assert!(Endpoint::new("https://localhost").unwrap_err().to_string().contains("http-tls"));
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn refused_connection_and_failed_handshake_are_outages() {
    // Bound, so that no other test takes the port, but not listening.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let urls = [
        format!("http://{}", socket.local_addr().unwrap()),
        format!("https://{}", silent.local_addr().unwrap()),
    ];
    for url in urls {
        let endpoint = Endpoint::new(&url).unwrap().timeout(Duration::from_secs(2)).unwrap();
        let failure = post(&endpoint, &Message::default(), "1").await.unwrap_err();
        assert_eq!(failure.class(), FailureClass::Infrastructure, "{failure:?}");
    }
}

#[tokio::test]
async fn status_stands_whatever_its_body_does() {
    const SUCCESS: &str = "HTTP/1.1 200 OK\r\n\r\n";
    let (endless, stalled) = tokio::join!(
        result(|| Reply::Endless(SUCCESS, &[b'x'; 4096])),
        result(|| Reply::Endless(SUCCESS, b""))
    );
    assert!(endless.is_ok() && stalled.is_ok());
    let failure = result(|| Reply::Endless("HTTP/1.1 400 Bad\r\n\r\n", b"\xc3\xa9\r\n\0\xff\x1b[2J"))
        .await
        .unwrap_err();
    assert!(failure.reason().len() < 500 && !failure.reason().contains(char::is_control), "{failure:?}");
}

#[tokio::test]
async fn response_that_repeats_the_request_reveals_no_secret() {
    const SIGNING: &str = "hunter2hunter2hunter2hunter2hunter2hunter2A=";
    let server = Server::start(|request| {
        let headers = Vec::from_iter(
            request.headers.iter().filter(|(name, _)| name == "authorization" || name == "x-token"),
        );
        status(500, "", format!("{} {headers:?} hunter2/query hunter2-bearer {SIGNING}", request.line))
    })
    .await;
    let url = format!(
        "http://user:hunter2-password@localhost:{}/hooks/hunter2-in-the-path?key=hunter2%2Fquery",
        server.port
    );
    let endpoint = Endpoint::new(&url).unwrap().header("X-Token", "Bearer hunter2-bearer").unwrap();
    let endpoint = endpoint.secret(&format!("whsec_{SIGNING}")).unwrap();
    let failure = post(&endpoint, &Message::default(), "1").await.unwrap_err();
    let shown = format!("{failure:?} {endpoint} {endpoint:?}");
    let basic = server.requests()[0].header("authorization").unwrap().replace("Basic ", "");
    assert!(!shown.contains("hunter2") && !shown.contains(&basic), "{shown}");
    assert!(shown.contains("/hooks/***: POST /hooks/***?key=*** HTTP/1.1"), "{shown}");
}
