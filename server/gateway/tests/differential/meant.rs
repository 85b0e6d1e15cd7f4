//! Where the engine differs from KrakenD on purpose. The reasons stand in the crate's README.md, for its users.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde_json::Value;

use crate::backend::Asked;
use crate::compare::{Difference, Outcome};
use crate::wire::Told;

/// Headers of answers that are not compared, with the reason.
pub const ANSWER_HEADERS: [(&str, &str); 4] = [
    ("date", "the time"),
    ("connection", "between client and gateway"),
    ("content-length", "framing: the whole body is compared"),
    ("transfer-encoding", "framing: the whole body is compared"),
];

/// Headers to backends that are not compared, with the reason.
pub const ASKED_HEADERS: [(&str, &str); 4] = [
    ("content-length", "framing: the whole body is compared"),
    ("transfer-encoding", "framing: the whole body is compared"),
    ("host", "each gateway has its own door to the backend"),
    ("connection", "between gateway and backend"),
];

/// A difference that is meant.
struct Meant {
    /// As [`Difference::places`] names it, or its beginning.
    place: &'static str,
    when: fn(&Difference) -> bool,
    why: &'static str,
}

const MEANT: &[Meant] = &[
    Meant {
        place: "body",
        when: |difference| {
            let (ours, theirs) = (&difference.ours.told.body, &difference.theirs.told.body);
            let sorted = |body: &[u8]| {
                let mut bytes = body.to_vec();
                bytes.sort_unstable();
                bytes
            };
            let read = |body| serde_json::from_slice::<Value>(body).ok();
            sorted(ours) == sorted(theirs) && read(ours).is_some() && read(ours) == read(theirs)
        },
        why: "the order of members means nothing; KrakenD has one of its own for feeds and errors",
    },
    Meant {
        place: "body",
        when: same_names_of_several,
        why: "where two backends give a member of the same name, the later one wins: chance in KrakenD as well",
    },
    Meant {
        place: "",
        when: |difference| {
            let asked = &difference.ours.asked;
            let reads = asked.iter().all(|asked| asked.method == "GET");
            asked.len() > 1 && reads && !difference.sent.body.is_empty()
        },
        why: "backends that are asked with GET share one body in KrakenD, and the first takes it, with which others may fail; here each gets it",
    },
    Meant {
        place: "header ",
        when: |difference| {
            let (ours, theirs) = (&difference.ours.told, &difference.theirs.told);
            let has_type = ours.headers.iter().any(|(name, _)| name == "content-type");
            let (mut ours, mut theirs) = (ours.headers.clone(), theirs.headers.clone());
            ours.dedup();
            theirs.dedup();
            theirs.retain(|(name, _)| name != "keep-alive" && (has_type || name != "content-type"));
            theirs == ours
        },
        why: "of an answer that passes through KrakenD sends the headers twice where there is data beside it, those of the backend's connection as well, and guesses a type that is missing",
    },
    Meant {
        place: "body",
        when: |difference| {
            let (ours, theirs) = (&difference.ours.told, &difference.theirs.told);
            let is_text = |it: &Told| {
                let mut headers = it.headers.iter();
                headers.any(|(name, kind)| name == "content-type" && kind.starts_with("text/plain"))
            };
            let texts = [ours, theirs]
                .into_iter()
                .all(|it| is_text(it) && !it.body.is_empty());
            texts && ours.status == theirs.status && ![200, 404, 405].contains(&ours.status)
        },
        why: "errors are told in words of our own (`return_error_msg`)",
    },
    Meant {
        place: "",
        when: |difference| {
            let (ours, theirs) = (&difference.ours.told, &difference.theirs.told);
            // 403 of a guard that stands behind KrakenD's look at the parameters.
            let has_no_endpoint = matches!(ours.status, 403..=405);
            has_no_endpoint && theirs.status == 400 && difference.sent.target.contains('%')
        },
        why: "a path without an endpoint is not found, whatever its parameters would have been",
    },
    Meant {
        place: "",
        when: |difference| {
            let (ours, theirs) = (&difference.ours.told, &difference.theirs.told);
            let mut headers = theirs.headers.iter();
            let is_root = |path: &str| path == "/" || path.starts_with("/?");
            let leads_there = headers.any(|(name, path)| name == "location" && is_root(path));
            matches!(ours.status, 403..=405) && leads_there
        },
        why: "KrakenD sends some paths that end at `/` there, also where `/` is no endpoint",
    },
    Meant {
        place: "asked header x-lua",
        when: |difference| {
            let small = |value: &Value| value == "delete";
            let mut backends = difference.endpoint["backend"]
                .as_array()
                .into_iter()
                .flatten();
            difference.theirs.asked.len() > 1 || backends.any(|it| small(&it["method"]))
        },
        why: "what a backend's Lua script writes into the headers, others get in KrakenD as well, when it comes in time; and methods are in capitals for scripts, too",
    },
    Meant {
        place: "",
        when: |difference| {
            let endpoint = &difference.endpoint["extra_config"];
            endpoint.get("modifier/lua-proxy").is_some() && difference.sent.target.contains("%00")
        },
        why: "a script cannot set a header to what no header may hold; in KrakenD the request fails on its way to the backend",
    },
    Meant {
        place: "header allow",
        when: |difference| {
            let methods = |it: &Outcome| {
                let mut headers = it.told.headers.iter();
                let allow = headers.find(|(name, _)| name == "allow");
                allow.map_or(String::new(), |(_, methods)| methods.clone())
            };
            let (ours, theirs) = (methods(&difference.ours), methods(&difference.theirs));
            !ours.is_empty() && ours.split(", ").all(|method| theirs.contains(method))
        },
        why: "KrakenD's router names methods that only a path beside this one has",
    },
    Meant {
        place: "",
        when: |difference| {
            let (ours, theirs) = (&difference.ours.asked, &difference.theirs.asked);
            let keeps_method =
                |it: &Asked| it.answer.starts_with("307") || it.answer.starts_with("308");
            ours.len() > theirs.len() && theirs.iter().any(keeps_method)
        },
        why: "redirects that keep the method are followed also where the client sent no body",
    },
    Meant {
        place: "",
        when: |difference| {
            let encoded = |it: &Outcome| {
                let targets = it.asked.iter().map(|asked| &asked.target);
                let signs = |target: &String| {
                    let (path, query) = target.split_once('?').unwrap_or((target.as_str(), ""));
                    let signs = ["%20", "%22", "%23", "%26", "%3C", "%3F"].iter();
                    let in_path = signs.map(|sign| path.matches(sign).count());
                    in_path.sum::<usize>() + query.matches('%').count()
                };
                targets.map(signs).sum::<usize>()
            };
            encoded(&difference.ours) > encoded(&difference.theirs)
        },
        why: "a value with `&`, `?`, `#` or a blank would add parameters to the backend's query, or end its address; and no query may hold letters beyond ASCII",
    },
    Meant {
        place: "",
        when: |difference| {
            let asked = |it: &Outcome| it.asked.iter().any(|asked| climbs(&asked.target));
            let is_refused = difference.ours.told.status == 400;
            is_refused && climbs(&difference.sent.target)
                || asked(&difference.theirs) && !asked(&difference.ours)
        },
        why: "a value that is `..` would leave the path that the backend's pattern names",
    },
    Meant {
        place: "",
        when: |difference| {
            let endpoint = &difference.endpoint;
            endpoint.get("concurrent_calls").is_some() && endpoint["output_encoding"] == "no-op"
        },
        why: "with `concurrent_calls` an answer that passes through comes whole; KrakenD ends it with the other calls",
    },
    Meant {
        place: "asked header ",
        when: |difference| {
            let of_connection = |(name, _): &(String, String)| {
                ["te", "keep-alive", "expect"].contains(&name.as_str())
            };
            let theirs = difference.theirs.asked.iter();
            let mut theirs = theirs.map(|asked| {
                let mut headers = asked.headers.clone();
                headers.retain(|header| !of_connection(header));
                headers
            });
            let mut ours = difference.ours.asked.iter();
            ours.all(|asked| theirs.next().is_some_and(|it| it == asked.headers))
        },
        why: "headers of one connection, such as `TE`, end with it",
    },
    Meant {
        place: "body",
        when: |difference| difference.sent.method == "HEAD" && difference.ours.told.body.is_empty(),
        why: "an answer to HEAD has no body; KrakenD sends one to requests that it cannot read",
    },
];

/// Whether a segment of a path steps up, or stays where it is.
fn climbs(target: &str) -> bool {
    let path = target.split('?').next().unwrap_or_default();
    path.split('/').any(|segment| matches!(segment, "." | ".."))
}

fn same_names_of_several(difference: &Difference) -> bool {
    let names = |outcome: &Outcome| {
        // Numbers of any size: nobody reads them here.
        let body: Option<BTreeMap<String, IgnoredAny>> =
            serde_json::from_slice(&outcome.told.body).ok();
        body.map(|body| body.into_keys().collect::<Vec<_>>())
    };
    let (ours, theirs) = (names(&difference.ours), names(&difference.theirs));
    // Of other encodings only one backend's answers are compared.
    difference.theirs.asked.len() > 1 && ours == theirs
}

/// The reason of a difference that is meant.
pub fn why(place: &str, difference: &Difference) -> Option<&'static str> {
    let mut meant = MEANT.iter();
    let found = meant.find(|meant| place.starts_with(meant.place) && (meant.when)(difference));
    found.map(|meant| meant.why)
}
