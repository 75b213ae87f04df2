//! Python's packages for CloudEvents and Standard Webhooks accept the requests.

use test_servers::ports::reserve;
use test_servers::python;
use test_servers::services::Certificates;

use crate::job::Job;
use crate::service::Service;

const SECRET: &str = "whsec_aHVudGVyMmh1bnRlcjJodW50ZXIyaHVudGVyMg==";
const OTHER_SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

#[test]
fn signed_cloud_event_is_accepted_over_tls() {
    let port = reserve().unwrap();
    let config = format!(
        "id = '/id'\nverify = false\nsecret = ['${{FIRST}}', '${{SECOND}}']\nretry = ['100ms']\n[on.'*']\npost = 'https://localhost:{}/'",
        port.get()
    );
    let job = Job::new(None, "SELECT 'x'", &config);
    let certificates = Certificates::generate(&job.home.path("")).unwrap();
    let mut python = python::with_packages(&["cloudevents==2.2.0", "standardwebhooks==1.4.2"]).unwrap();
    python.args(["-X", "utf8", "-c", include_str!("receiver.py"), &port.get().to_string()]);
    let mut receiver =
        Service::spawn(&job.home, python.env("WEBHOOK_SECRET", SECRET).current_dir(job.home.path("")));
    receiver.until_logged("listening");
    job.publish([r#"{"id": "é.1: 100%"}"#.to_owned()], &["--type", "order placed", "--header", "a_b=ü"]);

    let consume = |second: &str, is_trusted: bool| {
        let mut command = job.home.command(&["consume", "--config", "c.toml"]);
        command.env("FIRST", OTHER_SECRET).env("SECOND", second);
        command.envs(is_trusted.then(|| ("SSL_CERT_FILE", certificates.authority())));
        Service::spawn(&job.home, &mut command)
    };
    for (secret, is_trusted, expected) in [
        (SECRET, false, "invalid peer certificate"),
        (OTHER_SECRET, true, "status 401"),
        (SECRET, true, "applied 1,"),
    ] {
        let mut consumer = consume(secret, is_trusted);
        consumer.until_logged(expected);
        let log = consumer.stop();
        assert!(!log.contains(&SECRET[6..30]) && !log.contains(&OTHER_SECRET[6..]), "{log}");
    }
    receiver.until_logged(r#"["é.1: 100%", "c", "order placed", {"id": "é.1: 100%"}]"#);
}
