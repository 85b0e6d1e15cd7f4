//! Finds the difference between two responses, ignoring volatile values such as timestamps, counters and cookies.

use std::mem::discriminant;

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, HeaderValue, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, StatusCode};
use serde_json::Value;

/// Headers that are not compared, because they are unrelated to the content or only identify the gateway.
const IGNORED_HEADERS: [HeaderName; 5] = [
    CONNECTION,
    CONTENT_LENGTH,
    DATE,
    TRANSFER_ENCODING,
    HeaderName::from_static("x-krakend"),
];
/// The bytes at which a text or XML body is split into tokens.
const TOKEN_SEPARATORS: &[u8] = b" \t\r\n<>\"',;=&";

/// A buffered response, as a client would receive it.
#[derive(Clone, Debug)]
pub(super) struct CapturedResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// Describes the first difference that a client would notice. `embedded` holds two responses to the same request. Any part in
/// which those two differ is volatile, and may differ from KrakenD's response too.
pub(super) fn difference(
    krakend: &CapturedResponse,
    embedded: [&CapturedResponse; 2],
) -> Option<String> {
    let [status, repeated] = embedded.map(|it| it.status);
    if krakend.status != status && status == repeated {
        let (krakend, embedded) = (krakend.status.as_u16(), status.as_u16());
        return Some(format!(
            "KrakenD answers {krakend}, the embedded gateway {embedded}"
        ));
    }
    let names = krakend.headers.keys().chain(embedded[0].headers.keys());
    let mut names = names.filter(|name| !IGNORED_HEADERS.contains(name));
    let values = |response: &CapturedResponse, name: &HeaderName| -> Vec<HeaderValue> {
        response.headers.get_all(name).iter().cloned().collect()
    };
    let differs =
        |name: &&HeaderName| differ(&values(krakend, name), embedded.map(|it| values(it, name)));
    if let Some(name) = names.find(differs) {
        let value = |response: &CapturedResponse| match response.headers.get(name) {
            Some(value) => format!("{value:?}"),
            None => "none".to_owned(),
        };
        return Some(format!(
            "the header {name} is {} with KrakenD, {} with the embedded gateway",
            value(krakend),
            value(embedded[0])
        ));
    }
    difference_of_bodies(&krakend.body, embedded.map(|it| &it.body))
}

fn difference_of_bodies(krakend: &Bytes, embedded: [&Bytes; 2]) -> Option<String> {
    if krakend == embedded[0] {
        return None;
    }
    let json = |body: &Bytes| serde_json::from_slice::<Value>(body).ok();
    let (left, [right, repeated]) = (json(krakend), embedded.map(json));
    if let (Some(left), Some(right), Some(repeated)) = (&left, &right, &repeated) {
        return first_json_difference(left, [right, repeated], String::new()).map(|pointer| {
            match pointer.as_str() {
                "" => "the bodies differ".to_owned(),
                pointer => format!("the bodies differ at {pointer}"),
            }
        });
    }
    let tokens = |body: &Bytes| -> Vec<Bytes> {
        let tokens = body.split_inclusive(|byte| TOKEN_SEPARATORS.contains(byte));
        tokens.map(|token| body.slice_ref(token)).collect()
    };
    let differs = match (left.is_some(), right.is_some(), repeated.is_some()) {
        (_, right, repeated) if right != repeated => false,
        (left, right, _) if left != right => true,
        _ => differ(&tokens(krakend), embedded.map(tokens)),
    };
    let (left, right) = (krakend.len(), embedded[0].len());
    differs.then(|| format!("the bodies differ ({left} and {right} bytes)"))
}

/// Whether KrakenD's list differs in its length or in an item on which both embedded responses agree.
fn differ<T: PartialEq>(krakend: &[T], [embedded, repeated]: [Vec<T>; 2]) -> bool {
    if embedded.len() != repeated.len() {
        return false;
    }
    let mut pairs = krakend.iter().zip(embedded.iter().zip(&repeated));
    krakend.len() != embedded.len()
        || pairs.any(|(krakend, (embedded, repeated))| krakend != embedded && embedded == repeated)
}

/// Returns the JSON pointer of the first difference. The values are not reported, because they are client data.
fn first_json_difference(
    krakend: &Value,
    [embedded, repeated]: [&Value; 2],
    pointer: String,
) -> Option<String> {
    use Value::{Array, Object};
    if discriminant(embedded) != discriminant(repeated) {
        return None;
    }
    match (krakend, embedded, repeated) {
        (Object(krakend), Object(embedded), Object(repeated)) => {
            let mut names = krakend.keys().chain(embedded.keys());
            names.find_map(|name| {
                let pointer = format!("{pointer}/{name}");
                match (krakend.get(name), embedded.get(name), repeated.get(name)) {
                    (Some(krakend), Some(embedded), Some(repeated)) => {
                        first_json_difference(krakend, [embedded, repeated], pointer)
                    }
                    (_, embedded, repeated) => {
                        (embedded.is_some() == repeated.is_some()).then_some(pointer)
                    }
                }
            })
        }
        (Array(_), Array(embedded), Array(repeated)) if embedded.len() != repeated.len() => None,
        (Array(krakend), Array(embedded), Array(repeated)) if krakend.len() == embedded.len() => {
            let items = krakend.iter().zip(embedded.iter().zip(repeated));
            let mut items = items.enumerate();
            items.find_map(|(index, (krakend, (embedded, repeated)))| {
                first_json_difference(krakend, [embedded, repeated], format!("{pointer}/{index}"))
            })
        }
        _ => {
            let type_differs = discriminant(krakend) != discriminant(embedded);
            let is_reported = type_differs || matches!(embedded, Array(_)) || embedded == repeated;
            (krakend != embedded && is_reported).then_some(pointer)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(
        status: u16,
        header: (&'static str, &'static str),
        body: &'static str,
    ) -> CapturedResponse {
        let mut headers = HeaderMap::new();
        headers.insert(header.0, header.1.parse().expect("a value"));
        CapturedResponse {
            status: StatusCode::from_u16(status).expect("a status"),
            headers,
            body: Bytes::from_static(body.as_bytes()),
        }
    }

    #[test]
    fn only_differences_that_a_client_would_notice_are_reported() {
        let krakend = response(200, ("date", "today"), r#"{"a": [1, {"b": "x"}], "c": 2}"#);
        for (embedded, expected) in [
            (
                response(200, ("date", "later"), r#"{"c":2,"a":[1,{"b":"x"}]}"#),
                None,
            ),
            (
                response(500, ("date", "today"), ""),
                Some("KrakenD answers 200, the embedded gateway 500"),
            ),
            (
                response(200, ("vary", "Origin"), r#"{"c":2,"a":[1,{"b":"x"}]}"#),
                Some("the header vary is none with KrakenD, \"Origin\" with the embedded gateway"),
            ),
            (
                response(
                    200,
                    ("date", "today"),
                    r#"{"a": [1, {"b": "secret"}], "c": 2}"#,
                ),
                Some("the bodies differ at /a/1/b"),
            ),
            (
                response(200, ("date", "today"), "text"),
                Some("the bodies differ (30 and 4 bytes)"),
            ),
        ] {
            assert_eq!(
                difference(&krakend, [&embedded, &embedded]).as_deref(),
                expected
            );
        }
    }

    #[test]
    fn only_values_that_vary_between_requests_are_ignored() {
        let of = |status, header, body| response(status, ("x-id", header), body);
        let body = |body| of(200, "1", body);
        let bodies = |[krakend, embedded, repeated]: [&'static str; 3]| {
            difference(&body(krakend), [&body(embedded), &body(repeated)])
        };
        let at = |pointer: &str| Some(format!("the bodies differ at {pointer}"));

        // The body varies between requests, while the status and the header are stable.
        let (embedded, repeated) = (of(200, "1", "[1]"), of(200, "1", "[2]"));
        let reported = difference(&of(404, "1", "[0]"), [&embedded, &repeated]);
        assert!(reported.is_some_and(|it| it.contains("404")));
        let reported = difference(&of(200, "2", "[0]"), [&embedded, &repeated]);
        assert!(reported.is_some_and(|it| it.contains("x-id")));
        assert_eq!(
            difference(&of(200, "1", "[0]"), [&embedded, &repeated]),
            None
        );
        // The status and the header vary between requests, while the body is stable.
        let (embedded, repeated) = (of(200, "2", "[1]"), of(503, "3", "[1]"));
        assert_eq!(
            difference(&of(503, "1", "[1]"), [&embedded, &repeated]),
            None
        );
        assert_eq!(
            difference(&of(503, "1", "[0]"), [&embedded, &repeated]),
            at("/0")
        );
        // A header that KrakenD does not send is reported even if its value varies.
        let without = response(200, ("date", "today"), "[1]");
        let reported = difference(&without, [&embedded, &repeated]);
        assert!(reported.is_some_and(|it| it.starts_with("the header x-id is none")));

        for (case, expected) in [
            // Each case has KrakenD's body and two embedded ones. A volatile member does not hide a difference in another member.
            (
                [r#"{"t":1,"a":1}"#, r#"{"t":2,"a":1}"#, r#"{"t":3,"a":1}"#],
                None,
            ),
            (
                [r#"{"t":1,"a":1}"#, r#"{"t":2,"a":2}"#, r#"{"t":3,"a":2}"#],
                at("/a"),
            ),
            // A difference in type is reported even if the value is volatile.
            ([r#"{"t":"1"}"#, r#"{"t":2}"#, r#"{"t":3}"#], at("/t")),
            // An extra member is reported only if both embedded responses have it.
            ([r#"{"a":1}"#, r#"{"a":1,"t":2}"#, r#"{"a":1}"#], None),
            (
                [r#"{"a":1}"#, r#"{"a":1,"t":2}"#, r#"{"a":1,"t":3}"#],
                at("/t"),
            ),
            // A list's length is ignored if it varies, but not if only the items vary.
            (["[1,2]", "[1]", "[1,2,3]"], None),
            (["[1,2]", "[1]", "[2]"], Some("the bodies differ".into())),
            // Text is compared token by token.
            (
                [
                    "<t>10:59</t><a>1</a>",
                    "<t>11:00</t><a>1</a>",
                    "<t>11:01</t><a>1</a>",
                ],
                None,
            ),
            (
                [
                    "<t>10:59</t><a>1</a>",
                    "<t>11:00</t><a>2</a>",
                    "<t>11:01</t><a>2</a>",
                ],
                Some("the bodies differ (20 and 20 bytes)".into()),
            ),
            (
                ["10:59", r#"{"t":2}"#, r#"{"t":3}"#],
                Some("the bodies differ (5 and 7 bytes)".into()),
            ),
        ] {
            assert_eq!(bodies(case), expected, "{case:?}");
        }
    }
}
