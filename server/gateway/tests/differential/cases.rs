//! Hand-written regression cases. Each is a minimal example of a difference from KrakenD that was fixed or is intended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::HeaderValue;
use serde_json::{Value, json};

use crate::backend::{RecordedRequest, RecordingBackend};
use crate::compare::OutcomeDiff;
use crate::gateways::{self, BACKEND, EmbeddedGateway, KrakendProcess};
use crate::responses::MockResponse;
use crate::run::send_to_both;
use crate::wire::RawRequest;

/// One endpoint, one request to it, and the backend's response.
struct RegressionCase {
    /// The behaviour that the case checks in both gateways.
    description: &'static str,
    /// The service-level `extra_config`, as JSON.
    service: &'static str,
    /// The endpoint without its backends.
    endpoint: &'static str,
    backends: &'static str,
    request: (&'static str, &'static str),
    headers: &'static [(&'static str, &'static str)],
    body: &'static str,
    backend_response: (u16, &'static [u8]),
}

const GET: RegressionCase = RegressionCase {
    description: "",
    service: "{}",
    endpoint: r#"{"endpoint": "/e/{id}"}"#,
    backends: r#"[{"url_pattern": "/b/{id}"}]"#,
    request: ("GET", "/e/7"),
    headers: &[],
    body: "",
    backend_response: (200, br#"{"a": 1}"#),
};

const LATIN_1: (u16, &[u8]) = (200, b"M\xfcller & S\xf6hne");

const CASES: &[RegressionCase] = &[
    RegressionCase {
        description: "a script sees a path as the client meant it, in any encoding",
        endpoint: r#"{"endpoint": "/e/{id}", "extra_config": {"modifier/lua-proxy": {"pre": "local r = request.load(); r:headers('X-Lua', r:path() .. r:params('Id'))"}}}"#,
        request: ("GET", "/e/M%FCller"),
        ..GET
    },
    RegressionCase {
        description: "a script gives a parameter in another encoding",
        endpoint: r#"{"endpoint": "/e/{id}", "extra_config": {"modifier/lua-proxy": {"pre": "local r = request.load(); r:params('Id', r:params('Id') .. '\\252')"}}}"#,
        request: ("GET", "/e/M%FC"),
        ..GET
    },
    RegressionCase {
        description: "numbers of the configuration are numbers in YAML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "yaml", "extra_config": {"proxy": {"static": {"data": {"port": 8684, "n": [1.5, 123456789, -0.00001, 0]}}}}}"#,
        ..GET
    },
    RegressionCase {
        description: "numbers of a script are numbers in YAML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "yaml", "extra_config": {"modifier/lua-proxy": {"post": "local d = response.load():data(); d:set('half', 1 / 2); d:set('all', 1000000)"}}}"#,
        ..GET
    },
    RegressionCase {
        description: "numbers of a script are numbers in XML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "xml", "extra_config": {"modifier/lua-proxy": {"post": "local d = response.load():data(); d:set('half', 1 / 2); d:set('all', 1000000)"}}}"#,
        ..GET
    },
    RegressionCase {
        description: "text in another encoding passes through as text",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "string"}"#,
        backends: r#"[{"url_pattern": "/b", "encoding": "string"}]"#,
        backend_response: LATIN_1,
        ..GET
    },
    RegressionCase {
        description: "text in another encoding becomes JSON",
        backends: r#"[{"url_pattern": "/b", "encoding": "string"}]"#,
        backend_response: LATIN_1,
        ..GET
    },
    RegressionCase {
        description: "details of an error are in another encoding",
        backends: r#"[{"url_pattern": "/b", "extra_config": {"backend/http": {"return_error_details": "b"}}}]"#,
        backend_response: (404, LATIN_1.1),
        ..GET
    },
    RegressionCase {
        description: "details of an error, for who wants XML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "xml"}"#,
        backends: r#"[{"url_pattern": "/b", "extra_config": {"backend/http": {"return_error_details": "b"}}}]"#,
        backend_response: (404, b"<b>it's</b> &\n gone\t\"1\""),
        ..GET
    },
    RegressionCase {
        description: "details of an error, for who wants YAML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "yaml"}"#,
        backends: r#"[{"url_pattern": "/b", "extra_config": {"backend/http": {"return_error_details": "b"}}}]"#,
        backend_response: (404, b"<b>it's</b> &\n gone\t\"1\""),
        ..GET
    },
    RegressionCase {
        description: "what the client has still holds",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "no-op"}"#,
        backend_response: (304, b""),
        ..GET
    },
    RegressionCase {
        description: "a field is mapped to itself",
        backends: r#"[{"url_pattern": "/b", "mapping": {"a": "a", "b": "b.c"}}]"#,
        backend_response: (200, br#"{"a": 1, "b": 2, "c": 3}"#),
        ..GET
    },
    RegressionCase {
        description: "a backend answers null, and the client gets YAML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "yaml"}"#,
        backend_response: (200, b"null"),
        ..GET
    },
    RegressionCase {
        description: "a parameter that steps up is refused, also where nobody looks at its encoding",
        service: r#"{"router": {"disable_path_decoding": true}}"#,
        request: ("GET", "/e/.."),
        ..GET
    },
    RegressionCase {
        description: "a parameter stays in its place",
        service: r#"{"router": {"disable_path_decoding": true}}"#,
        request: ("GET", "/e/a%23b%3Fc"),
        ..GET
    },
    RegressionCase {
        description: "a path leads to the root",
        request: ("POST", "/x/../e/.."),
        endpoint: r#"{"endpoint": "/e/{id}", "method": "POST"}"#,
        ..GET
    },
    RegressionCase {
        description: "a backend moves, and keeps the method",
        endpoint: r#"{"endpoint": "/e/{id}", "method": "DELETE"}"#,
        backends: r#"[{"url_pattern": "/b"}, {"url_pattern": "/c"}]"#,
        request: ("DELETE", "/e/7"),
        backend_response: (307, b""),
        ..GET
    },
    RegressionCase {
        description: "a backend moves, and gets the body once more",
        endpoint: r#"{"endpoint": "/e/{id}", "method": "POST"}"#,
        backends: r#"[{"url_pattern": "/b", "extra_config": {"backend/http/client": {"send_body_on_redirect": true}}}]"#,
        request: ("POST", "/e/7"),
        body: r#"{"name": "Ada"}"#,
        backend_response: (308, b""),
        ..GET
    },
    RegressionCase {
        description: "a host ends at a slash, and is taken as it stands",
        backends: r#"[{"url_pattern": "/b", "host": ["http://backend.test/"], "disable_host_sanitize": true}]"#,
        ..GET
    },
    RegressionCase {
        description: "a host is a variable that nobody has filled in",
        backends: r#"[{"url_pattern": "/b", "host": ["$BACKEND"], "disable_host_sanitize": true}]"#,
        ..GET
    },
    RegressionCase {
        description: "a host has a port that does not exist",
        backends: r#"[{"url_pattern": "/b", "host": ["$127.0.0.1:99999"]}]"#,
        ..GET
    },
];

impl RegressionCase {
    fn request(&self) -> RawRequest {
        let headers = self.headers.iter();
        RawRequest {
            method: self.request.0.to_owned(),
            target: self.request.1.to_owned(),
            headers: headers
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            body: self.body.to_owned(),
        }
    }

    fn endpoint(&self) -> Value {
        let mut endpoint: Value = serde_json::from_str(self.endpoint).unwrap();
        endpoint["backend"] = serde_json::from_str(self.backends).unwrap();
        endpoint
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_respond_alike_in_the_regression_cases() {
    let Some(binary) = gateways::find_krakend() else {
        return;
    };
    let responder = |request: &RecordedRequest, round| {
        let (status, body) = CASES[usize::try_from(round).unwrap()].backend_response;
        let mut response = MockResponse::json(String::new());
        (response.status, response.body) = (status, body.to_vec());
        if request.target == "/moved" {
            return MockResponse::json(r#"{"moved": true}"#.to_owned());
        }
        if (301..309).contains(&status) {
            let location = HeaderValue::from_static("/moved");
            response.headers.push(("location", location));
        }
        response
    };
    let backend = RecordingBackend::with_responder(Arc::new(responder)).await;
    // Group the cases by configuration, so that one pair of gateways serves each group.
    let mut cases_by_document: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (index, case) in CASES.iter().enumerate() {
        let endpoints = json!([case.endpoint()]);
        let service: Value = serde_json::from_str(case.service).unwrap();
        let document = json!({"version": 3, "host": [BACKEND], "timeout": "5s", "endpoints": endpoints, "extra_config": service});
        cases_by_document
            .entry(document.to_string())
            .or_default()
            .push(index);
    }
    let mut failures = Vec::new();
    for (document, cases) in cases_by_document {
        let theirs = KrakendProcess::start(&binary, &document, backend.theirs.address);
        let theirs = theirs.await.unwrap();
        let ours = EmbeddedGateway::start(&document, backend.ours.address).unwrap();
        for index in cases {
            let (case, request) = (&CASES[index], CASES[index].request());
            backend.round.store(index as u64, Ordering::SeqCst);
            let (ours, theirs) = send_to_both(&backend, &ours, &theirs, &request).await;
            let endpoint = case.endpoint();
            let difference = OutcomeDiff {
                request,
                endpoint,
                ours,
                theirs,
            };
            let mismatches = difference.mismatches();
            if !mismatches.is_empty() {
                failures.push(format!(
                    "{}: {mismatches:?}\n{difference}",
                    case.description
                ));
            }
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}
