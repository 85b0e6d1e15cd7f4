//! Lists where the engine differs from KrakenD on purpose. The crate's README.md explains the reasons to users.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde_json::Value;

use crate::backend::RecordedRequest;
use crate::compare::{OutcomeDiff, RequestOutcome};
use crate::wire::RawResponse;

/// Response headers that are not compared, each with the reason.
pub const IGNORED_RESPONSE_HEADERS: [(&str, &str); 4] = [
    ("date", "the time"),
    ("connection", "between client and gateway"),
    ("content-length", "framing: the whole body is compared"),
    ("transfer-encoding", "framing: the whole body is compared"),
];

/// Headers of backend requests that are not compared, each with the reason.
pub const IGNORED_REQUEST_HEADERS: [(&str, &str); 4] = [
    ("content-length", "framing: the whole body is compared"),
    ("transfer-encoding", "framing: the whole body is compared"),
    ("host", "each gateway has its own door to the backend"),
    ("connection", "between gateway and backend"),
];

/// A rule that recognises an intended difference from KrakenD.
struct IntendedDifference {
    /// The mismatch that the rule covers, as [`OutcomeDiff::mismatches`] names it, or a prefix of that name.
    mismatch: &'static str,
    applies: fn(&OutcomeDiff) -> bool,
    reason: &'static str,
}

const INTENDED_DIFFERENCES: &[IntendedDifference] = &[
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let response = &difference.ours.response;
            let endpoint = difference.endpoint.to_string();
            let script_reads_path = [":path(", ":url(", ":params(", "req_path", "req_params"]
                .iter()
                .any(|call| endpoint.contains(call));
            let is_rejected =
                response.status == 400 && response.body.starts_with(b"error: the path ");
            script_reads_path && is_rejected && difference.ours.backend_requests.is_empty()
        },
        reason: "a script or rule that reads the path could be bypassed with an ambiguous one, so that gets 400",
    },
    IntendedDifference {
        mismatch: "body",
        applies: |difference| {
            let (ours, theirs) = (
                &difference.ours.response.body,
                &difference.theirs.response.body,
            );
            let sorted = |body: &[u8]| {
                let mut bytes = body.to_vec();
                bytes.sort_unstable();
                bytes
            };
            let read = |body| serde_json::from_slice::<Value>(body).ok();
            sorted(ours) == sorted(theirs) && read(ours).is_some() && read(ours) == read(theirs)
        },
        reason: "the order of members means nothing; KrakenD has one of its own for feeds and errors",
    },
    IntendedDifference {
        mismatch: "body",
        applies: is_merge_with_same_keys,
        reason: "where two backends give a member of the same name, the later one wins: chance in KrakenD as well",
    },
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let upstream = &difference.ours.backend_requests;
            let reads = upstream.iter().all(|upstream| upstream.method == "GET");
            upstream.len() > 1 && reads && !difference.request.body.is_empty()
        },
        reason: "backends that are asked with GET share one body in KrakenD, and the first takes it, with which others may fail; here each gets it",
    },
    IntendedDifference {
        mismatch: "header ",
        applies: |difference| {
            let (ours, theirs) = (&difference.ours.response, &difference.theirs.response);
            let has_type = ours.headers.iter().any(|(name, _)| name == "content-type");
            let (mut ours, mut theirs) = (ours.headers.clone(), theirs.headers.clone());
            ours.dedup();
            theirs.dedup();
            for (_, value) in &mut ours {
                *value = value.replace("private, max-age", "public, max-age");
            }
            theirs.retain(|(name, _)| name != "keep-alive" && (has_type || name != "content-type"));
            theirs == ours
        },
        reason: "of an answer that passes through KrakenD sends the headers twice where there is data beside it, those of the backend's connection as well, and guesses a type that is missing",
    },
    IntendedDifference {
        mismatch: "body",
        applies: |difference| {
            let (ours, theirs) = (&difference.ours.response, &difference.theirs.response);
            let is_text = |it: &RawResponse| {
                let mut headers = it.headers.iter();
                headers
                    .any(|(name, value)| name == "content-type" && value.starts_with("text/plain"))
            };
            let texts = [ours, theirs]
                .into_iter()
                .all(|it| is_text(it) && !it.body.is_empty());
            texts && ours.status == theirs.status && ![200, 404, 405].contains(&ours.status)
        },
        reason: "errors are told in words of our own (`return_error_msg`)",
    },
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let (ours, theirs) = (&difference.ours.response, &difference.theirs.response);
            // A 403 comes from a security check, which KrakenD runs only after it has validated the path parameters.
            let has_no_endpoint = matches!(ours.status, 403..=405);
            let target = &difference.request.target;
            let is_odd = target.contains('%') || has_dot_segment(target);
            has_no_endpoint && theirs.status == 400 && is_odd
        },
        reason: "a path without an endpoint is not found, whatever its parameters would have been",
    },
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let (ours, theirs) = (&difference.ours.response, &difference.theirs.response);
            let mut headers = theirs.headers.iter();
            let is_root = |path: &str| path == "/" || path.starts_with("/?");
            let redirects_to_root = headers.any(|(name, path)| name == "location" && is_root(path));
            matches!(ours.status, 403..=405) && redirects_to_root
        },
        reason: "KrakenD sends some paths that end at `/` there, also where `/` is no endpoint",
    },
    IntendedDifference {
        mismatch: "asked header x-lua",
        applies: |difference| {
            let is_lower_case = |value: &Value| value == "delete";
            let mut backends = difference.endpoint["backend"]
                .as_array()
                .into_iter()
                .flatten();
            difference.theirs.backend_requests.len() > 1
                || backends.any(|it| is_lower_case(&it["method"]))
        },
        reason: "what a backend's Lua script writes into the headers, others get in KrakenD as well, when it comes in time; and methods are in capitals for scripts, too",
    },
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let endpoint = &difference.endpoint["extra_config"];
            endpoint.get("modifier/lua-proxy").is_some()
                && difference.request.target.contains("%00")
        },
        reason: "a script cannot set a header to what no header may hold; in KrakenD the request fails on its way to the backend",
    },
    IntendedDifference {
        mismatch: "header allow",
        applies: |difference| {
            let methods = |it: &RequestOutcome| {
                let mut headers = it.response.headers.iter();
                let allow = headers.find(|(name, _)| name == "allow");
                allow.map_or(String::new(), |(_, methods)| methods.clone())
            };
            let (ours, theirs) = (methods(&difference.ours), methods(&difference.theirs));
            !ours.is_empty() && ours.split(", ").all(|method| theirs.contains(method))
        },
        reason: "KrakenD's router names methods that only a path beside this one has",
    },
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let (ours, theirs) = (
                &difference.ours.backend_requests,
                &difference.theirs.backend_requests,
            );
            let keeps_method = |it: &RecordedRequest| {
                it.response.starts_with("307") || it.response.starts_with("308")
            };
            ours.len() > theirs.len() && theirs.iter().any(keeps_method)
        },
        reason: "redirects that keep the method are followed also where the client sent no body",
    },
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let encoded = |it: &RequestOutcome| {
                let targets = it.backend_requests.iter().map(|upstream| &upstream.target);
                let escapes = |target: &String| {
                    let (path, query) = target.split_once('?').unwrap_or((target.as_str(), ""));
                    let escapes = ["%20", "%22", "%23", "%26", "%3C", "%3F"].iter();
                    let in_path = escapes.map(|escape| path.matches(escape).count());
                    in_path.sum::<usize>() + query.matches('%').count()
                };
                targets.map(escapes).sum::<usize>()
            };
            encoded(&difference.ours) > encoded(&difference.theirs)
        },
        reason: "a value with `&`, `?`, `#` or a blank would add parameters to the backend's query, or end its address; and no query may hold letters beyond ASCII",
    },
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let upstream = |it: &RequestOutcome| {
                it.backend_requests
                    .iter()
                    .any(|upstream| has_dot_segment(&upstream.target))
            };
            let is_rejected = difference.ours.response.status == 400;
            is_rejected && has_dot_segment(&difference.request.target)
                || upstream(&difference.theirs) && !upstream(&difference.ours)
        },
        reason: "a value that is `..` would leave the path that the backend's pattern names",
    },
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let endpoint = &difference.endpoint;
            endpoint.get("concurrent_calls").is_some() && endpoint["output_encoding"] == "no-op"
        },
        reason: "with `concurrent_calls` an answer that passes through comes whole; KrakenD ends it with the other calls",
    },
    IntendedDifference {
        mismatch: "asked header ",
        applies: |difference| {
            let is_hop_by_hop = |(name, _): &(String, String)| {
                ["te", "keep-alive", "expect"].contains(&name.as_str())
            };
            let is_same = |ours: &(String, String), theirs: &(String, String)| {
                let offers_only_gzip = ours.0 == "accept-encoding"
                    && ours.1 == "gzip"
                    && theirs.1.contains("br")
                    && difference.endpoint["output_encoding"] != "no-op";
                ours.0 == theirs.0 && (ours.1 == theirs.1 || offers_only_gzip)
            };
            let mut theirs = difference.theirs.backend_requests.iter();
            difference.ours.backend_requests.iter().all(|ours| {
                let Some(theirs) = theirs.next() else {
                    return false;
                };
                let expected = Vec::from_iter(
                    theirs
                        .headers
                        .iter()
                        .filter(|header| !is_hop_by_hop(header)),
                );
                ours.headers.len() == expected.len()
                    && ours
                        .headers
                        .iter()
                        .zip(expected)
                        .all(|(ours, theirs)| is_same(ours, theirs))
            })
        },
        reason: "headers of one connection, such as `TE`, end with it, and a backend that is decoded is offered only gzip",
    },
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let backends = difference.endpoint["backend"].as_array();
            backends.into_iter().flatten().any(|backend| {
                let rules = backend["extra_config"]["validation/cel"].to_string();
                backend["method"] == "delete" && rules.contains("req_method")
            })
        },
        reason: "rules see a backend's method in upper case",
    },
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let mut calls = difference.ours.backend_requests.iter();
            let is_deep = calls.any(|call| call.response.contains(&r#"{"a":["#.repeat(40)));
            is_deep && difference.endpoint.to_string().contains("resp_data")
        },
        reason: "a response that is nested too deeply for a rule is rejected",
    },
    IntendedDifference {
        mismatch: "",
        applies: |difference| {
            let backends = difference.endpoint["backend"].as_array();
            // The mock sends JSON for the path that the modifier sets.
            backends.into_iter().flatten().any(|backend| {
                let modifiers = &backend["extra_config"]["modifier/martian"];
                backend["encoding"] == "rss" && modifiers["url.Modifier"].is_object()
            })
        },
        reason: "JSON feeds are refused",
    },
    IntendedDifference {
        mismatch: "header cache-control",
        applies: |difference| {
            let mut headers = difference.ours.response.headers.iter();
            let endpoint = difference.endpoint.to_string();
            let has_check = endpoint.contains("auth/validator") || endpoint.contains("req_");
            has_check
                && headers
                    .any(|(name, value)| name == "cache-control" && value.starts_with("private"))
        },
        reason: "a shared cache must not store a response from behind an access check",
    },
    IntendedDifference {
        mismatch: "",
        applies: is_filtered_partial_response,
        reason: "KrakenD skips an endpoint's flatmap, rules and script for a partial response",
    },
    IntendedDifference {
        mismatch: "body",
        applies: |difference| {
            difference.request.method == "HEAD" && difference.ours.response.body.is_empty()
        },
        reason: "an answer to HEAD has no body; KrakenD sends one to requests that it cannot read",
    },
];

/// Whether the path contains a `.` or `..` segment.
fn has_dot_segment(target: &str) -> bool {
    let path = target.split('?').next().unwrap_or_default();
    path.split('/').any(|segment| matches!(segment, "." | ".."))
}

fn is_filtered_partial_response(difference: &OutcomeDiff) -> bool {
    let extra = &difference.endpoint["extra_config"];
    let has_filter = extra["proxy"]["flatmap_filter"].is_array()
        || extra["validation/cel"].to_string().contains("resp_")
        || extra["modifier/lua-proxy"]["post"].is_string();
    let mut headers = difference.theirs.response.headers.iter();
    let is_partial = headers.any(|(name, value)| name == "x-krakend-completed" && value == "false");
    has_filter
        && is_partial
        && difference.theirs.response.status == 200
        && difference.endpoint["backend"][1].is_object()
        && difference.ours.backend_requests.len() == difference.theirs.backend_requests.len()
}

fn is_merge_with_same_keys(difference: &OutcomeDiff) -> bool {
    let names = |outcome: &RequestOutcome| {
        // Only the keys matter. Ignoring the values lets numbers of any size parse.
        let body: Option<BTreeMap<String, IgnoredAny>> =
            serde_json::from_slice(&outcome.response.body).ok();
        body.map(|body| body.into_keys().collect::<Vec<_>>())
    };
    let (ours, theirs) = (names(&difference.ours), names(&difference.theirs));
    // Bodies that are not JSON give `None` on both sides, so they are only compared when there is a single backend request.
    difference.theirs.backend_requests.len() > 1 && ours == theirs
}

/// Returns the reason for a mismatch if it is intended.
pub fn find_reason(mismatch: &str, difference: &OutcomeDiff) -> Option<&'static str> {
    let mut intended = INTENDED_DIFFERENCES.iter();
    let found = intended
        .find(|intended| mismatch.starts_with(intended.mismatch) && (intended.applies)(difference));
    found.map(|intended| intended.reason)
}
