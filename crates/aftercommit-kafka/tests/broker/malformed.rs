//! Records that no client library would send, but every broker accepts.

use aftercommit_core::HeaderValue;

use crate::raw::{self, Header};
use crate::support::{clean_up, config, declared, take};

#[tokio::test]
async fn malformed_header_names_do_not_block_the_partition() {
    let (broker, subscription) = declared(config().with_partitions(1).unwrap(), "odd").await;
    let malformed: &[Header<'_>] = &[
        (b"before", Some(b"1")),
        (b"\xff\xfe", Some(b"2")),
        (b"", Some(b"3")),
        (b"cut\0here", Some(b"4")),
        (b"after", None),
    ];
    raw::produce(&subscription.source, malformed, b"odd").await;
    raw::produce(&subscription.source, &[], b"next").await;
    let mut source = broker.source(&subscription).await.unwrap();
    let messages: Vec<_> = take(&mut source, 2).await.into_iter().map(|delivery| delivery.message).collect();
    assert_eq!(messages[0].body.as_deref(), Some(&b"odd"[..]));
    assert_eq!(messages[1].body.as_deref(), Some(&b"next"[..]));
    let headers: Vec<_> =
        messages[0].headers.iter().map(|(name, value)| (name.to_owned(), value.clone())).collect();
    let expected = [
        ("before", HeaderValue::text("1")),
        ("\u{fffd}", HeaderValue::Null),
        ("", HeaderValue::text("3")),
        ("cut", HeaderValue::text("4")),
        ("after", HeaderValue::Null),
    ];
    assert_eq!(headers, expected.map(|(name, value)| (name.to_owned(), value)));
    source.close().await.unwrap();
    clean_up(&subscription).await;
}
