//! Cases by hand: each is a difference that was found and mended, or one that is meant, as small as it can be.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::HeaderValue;
use serde_json::{Value, json};

use crate::backend::{Asked, Backend};
use crate::compare::Difference;
use crate::content::Answer;
use crate::run::both;
use crate::sides::{self, BACKEND, Ours, Theirs};
use crate::wire::Sent;

/// One endpoint, one request, and what the backend answers.
struct Case {
    /// What both do.
    what: &'static str,
    /// `extra_config` of the service.
    service: &'static str,
    /// The endpoint without its backends.
    endpoint: &'static str,
    backends: &'static str,
    sent: (&'static str, &'static str),
    headers: &'static [(&'static str, &'static str)],
    body: &'static str,
    given: (u16, &'static [u8]),
}

const GET: Case = Case {
    what: "",
    service: "{}",
    endpoint: r#"{"endpoint": "/e/{id}"}"#,
    backends: r#"[{"url_pattern": "/b/{id}"}]"#,
    sent: ("GET", "/e/7"),
    headers: &[],
    body: "",
    given: (200, br#"{"a": 1}"#),
};

const LATIN_1: (u16, &[u8]) = (200, b"M\xfcller & S\xf6hne");

const CASES: &[Case] = &[
    Case {
        what: "a script sees a path as the client meant it, in any encoding",
        endpoint: r#"{"endpoint": "/e/{id}", "extra_config": {"modifier/lua-proxy": {"pre": "local r = request.load(); r:headers('X-Lua', r:path() .. r:params('Id'))"}}}"#,
        sent: ("GET", "/e/M%FCller"),
        ..GET
    },
    Case {
        what: "a script gives a parameter in another encoding",
        endpoint: r#"{"endpoint": "/e/{id}", "extra_config": {"modifier/lua-proxy": {"pre": "local r = request.load(); r:params('Id', r:params('Id') .. '\\252')"}}}"#,
        sent: ("GET", "/e/M%FC"),
        ..GET
    },
    Case {
        what: "numbers of the configuration are numbers in YAML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "yaml", "extra_config": {"proxy": {"static": {"data": {"port": 8684, "n": [1.5, 123456789, -0.00001, 0]}}}}}"#,
        ..GET
    },
    Case {
        what: "numbers of a script are numbers in YAML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "yaml", "extra_config": {"modifier/lua-proxy": {"post": "local d = response.load():data(); d:set('half', 1 / 2); d:set('all', 1000000)"}}}"#,
        ..GET
    },
    Case {
        what: "numbers of a script are numbers in XML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "xml", "extra_config": {"modifier/lua-proxy": {"post": "local d = response.load():data(); d:set('half', 1 / 2); d:set('all', 1000000)"}}}"#,
        ..GET
    },
    Case {
        what: "text in another encoding passes through as text",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "string"}"#,
        backends: r#"[{"url_pattern": "/b", "encoding": "string"}]"#,
        given: LATIN_1,
        ..GET
    },
    Case {
        what: "text in another encoding becomes JSON",
        backends: r#"[{"url_pattern": "/b", "encoding": "string"}]"#,
        given: LATIN_1,
        ..GET
    },
    Case {
        what: "details of an error are in another encoding",
        backends: r#"[{"url_pattern": "/b", "extra_config": {"backend/http": {"return_error_details": "b"}}}]"#,
        given: (404, LATIN_1.1),
        ..GET
    },
    Case {
        what: "details of an error, for who wants XML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "xml"}"#,
        backends: r#"[{"url_pattern": "/b", "extra_config": {"backend/http": {"return_error_details": "b"}}}]"#,
        given: (404, b"<b>it's</b> &\n gone\t\"1\""),
        ..GET
    },
    Case {
        what: "details of an error, for who wants YAML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "yaml"}"#,
        backends: r#"[{"url_pattern": "/b", "extra_config": {"backend/http": {"return_error_details": "b"}}}]"#,
        given: (404, b"<b>it's</b> &\n gone\t\"1\""),
        ..GET
    },
    Case {
        what: "what the client has still holds",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "no-op"}"#,
        given: (304, b""),
        ..GET
    },
    Case {
        what: "a field is mapped to itself",
        backends: r#"[{"url_pattern": "/b", "mapping": {"a": "a", "b": "b.c"}}]"#,
        given: (200, br#"{"a": 1, "b": 2, "c": 3}"#),
        ..GET
    },
    Case {
        what: "a backend answers null, and the client gets YAML",
        endpoint: r#"{"endpoint": "/e/{id}", "output_encoding": "yaml"}"#,
        given: (200, b"null"),
        ..GET
    },
    Case {
        what: "a parameter that steps up is refused, also where nobody looks at its encoding",
        service: r#"{"router": {"disable_path_decoding": true}}"#,
        sent: ("GET", "/e/.."),
        ..GET
    },
    Case {
        what: "a parameter stays in its place",
        service: r#"{"router": {"disable_path_decoding": true}}"#,
        sent: ("GET", "/e/a%23b%3Fc"),
        ..GET
    },
    Case {
        what: "a path leads to the root",
        sent: ("POST", "/x/../e/.."),
        endpoint: r#"{"endpoint": "/e/{id}", "method": "POST"}"#,
        ..GET
    },
    Case {
        what: "a backend moves, and keeps the method",
        endpoint: r#"{"endpoint": "/e/{id}", "method": "DELETE"}"#,
        backends: r#"[{"url_pattern": "/b"}, {"url_pattern": "/c"}]"#,
        sent: ("DELETE", "/e/7"),
        given: (307, b""),
        ..GET
    },
    Case {
        what: "a backend moves, and gets the body once more",
        endpoint: r#"{"endpoint": "/e/{id}", "method": "POST"}"#,
        backends: r#"[{"url_pattern": "/b", "extra_config": {"backend/http/client": {"send_body_on_redirect": true}}}]"#,
        sent: ("POST", "/e/7"),
        body: r#"{"name": "Ada"}"#,
        given: (308, b""),
        ..GET
    },
    Case {
        what: "a host ends at a slash, and is taken as it stands",
        backends: r#"[{"url_pattern": "/b", "host": ["http://backend.test/"], "disable_host_sanitize": true}]"#,
        ..GET
    },
    Case {
        what: "a host is a variable that nobody has filled in",
        backends: r#"[{"url_pattern": "/b", "host": ["$BACKEND"], "disable_host_sanitize": true}]"#,
        ..GET
    },
    Case {
        what: "a host has a port that does not exist",
        backends: r#"[{"url_pattern": "/b", "host": ["$127.0.0.1:99999"]}]"#,
        ..GET
    },
];

impl Case {
    fn sent(&self) -> Sent {
        let headers = self.headers.iter();
        Sent {
            method: self.sent.0.to_owned(),
            target: self.sent.1.to_owned(),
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
async fn both_answer_what_was_found_alike() {
    let Some(program) = sides::krakend() else {
        return;
    };
    let given = |asked: &Asked, round| {
        let (status, body) = CASES[usize::try_from(round).unwrap()].given;
        let mut answer = Answer::json(String::new());
        (answer.status, answer.body) = (status, body.to_vec());
        if asked.target == "/moved" {
            return Answer::json(r#"{"moved": true}"#.to_owned());
        }
        if (301..309).contains(&status) {
            let there = HeaderValue::from_static("/moved");
            answer.headers.push(("location", there));
        }
        answer
    };
    let backend = Backend::answering(Arc::new(given)).await;
    // One pair of gateways for each way to set up the service and the endpoint.
    let mut alike: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (at, case) in CASES.iter().enumerate() {
        let endpoints = json!([case.endpoint()]);
        let service: Value = serde_json::from_str(case.service).unwrap();
        let document = json!({"version": 3, "host": [BACKEND], "timeout": "5s", "endpoints": endpoints, "extra_config": service});
        alike.entry(document.to_string()).or_default().push(at);
    }
    let mut wrong = Vec::new();
    for (document, cases) in alike {
        let theirs = Theirs::start(&program, &document, backend.theirs.address);
        let theirs = theirs.await.unwrap();
        let ours = Ours::start(&document, backend.ours.address).unwrap();
        for at in cases {
            let (case, sent) = (&CASES[at], CASES[at].sent());
            backend.round.store(at as u64, Ordering::SeqCst);
            let (ours, theirs) = both(&backend, &ours, &theirs, &sent).await;
            let endpoint = case.endpoint();
            let difference = Difference {
                sent,
                endpoint,
                ours,
                theirs,
            };
            let places = difference.places();
            if !places.is_empty() {
                wrong.push(format!("{}: {places:?}\n{difference}", case.what));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}
