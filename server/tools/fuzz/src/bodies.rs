//! Fuzzes the bodies of backend responses: compares the JSON rewriter with `serde_json`, and converts XML and feeds to every
//! output encoding.

use bytes::Bytes;
use futures::executor::block_on;
use http_body_util::BodyExt as _;
use krakend_gateway::parsers::{convert, rewrite_json};
use krakend_gateway::{BackendEncoding, OutputEncoding};
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::FuzzTarget;

pub const JSON: FuzzTarget = FuzzTarget {
    name: "json",
    check: check_json,
    seeds: &[
        br#" {"b": [1, -0.5e3, true, null, {}], "a": {"z": "<\u00e9\n\ud83d\ude00\/", "y": 18446744073709551616}, "a\u0062": 1, "b": []} "#,
        b"[\"\xc3\xbc\xff\xe2\x80\xa8\", \"\\ud83d\"]",
    ],
};

pub const MARKUP: FuzzTarget = FuzzTarget {
    name: "markup",
    check: check_markup,
    seeds: &[
        br#"<?xml version="1.0" encoding="ISO-8859-1"?><a x="1"><b>&amp;&#228;</b><b><![CDATA[<]]></b><!-- c --><n:c/></a>"#,
        b"<rss version=\"2.0\"><channel><title>t</title><item><pubDate>Mon, 02 Jan 2006 15:04:05 +0000</pubDate><author>a@b.c (A)</author></item></channel></rss>",
        br#"<feed xmlns="http://www.w3.org/2005/Atom"><entry><link href="/a"/><updated>2006-01-02T15:04:05Z</updated></entry></feed>"#,
    ],
};

fn check_json(input: &[u8]) {
    let input = Bytes::copy_from_slice(input);
    let rewritten = rewrite_json(&input);
    if let Ok(expected) = serde_json::from_slice::<Value>(&input) {
        let rewritten = rewritten.as_ref().expect("valid JSON is accepted");
        assert_eq!(
            serde_json::from_slice::<Value>(rewritten).ok(),
            Some(expected)
        );
    }
    if let Some(rewritten) = rewritten {
        assert!(str::from_utf8(&rewritten).is_ok() && is_json(&rewritten));
        assert_eq!(rewrite_json(&rewritten), Some(rewritten));
        convert_to_all(&input, BackendEncoding::SafeJson);
    }
}

fn check_markup(input: &[u8]) {
    for encoding in [BackendEncoding::Xml, BackendEncoding::Rss] {
        convert_to_all(&Bytes::copy_from_slice(input), encoding);
    }
}

fn convert_to_all(input: &Bytes, from: BackendEncoding) {
    for to in [
        OutputEncoding::Json,
        OutputEncoding::Xml,
        OutputEncoding::Yaml,
    ] {
        let Some(body) = convert(input, from, to) else {
            return;
        };
        let output = block_on(body.collect()).expect("a whole body").to_bytes();
        assert!(to != OutputEncoding::Json || is_json(&output));
    }
}

fn is_json(text: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(text).is_ok()
}
