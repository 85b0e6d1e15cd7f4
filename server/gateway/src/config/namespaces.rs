//! The namespaces of `extra_config`, by all their names.
//!
//! KrakenD ignores a namespace that it does not know: a token check whose name is misspelt checks nothing, and nobody is told.
//! So a name that is close to a known one is named, and nobody is advised to leave out what protects.

use super::old_names;
use super::walk::{Object, Walk, is_comment};

/// Short names with the long ones that KrakenD takes as well. Mind the mix of `github.com` and `github_com`.
static ALIASES: [(&str, &str); 34] = [
    (
        "plugin/http-server",
        "github_com/devopsfaith/krakend/transport/http/server/handler",
    ),
    (
        "plugin/http-client",
        "github.com/devopsfaith/krakend/transport/http/client/executor",
    ),
    (
        "plugin/req-resp-modifier",
        "github.com/devopsfaith/krakend/proxy/plugin",
    ),
    ("proxy", "github.com/devopsfaith/krakend/proxy"),
    ("router", "github_com/luraproject/lura/router/gin"),
    ("qos/http-cache", "github.com/devopsfaith/krakend-httpcache"),
    (
        "qos/circuit-breaker",
        "github.com/devopsfaith/krakend-circuitbreaker/gobreaker",
    ),
    (
        "auth/client-credentials",
        "github.com/devopsfaith/krakend-oauth2-clientcredentials",
    ),
    (
        "auth/validator",
        "github.com/devopsfaith/krakend-jose/validator",
    ),
    ("auth/signer", "github.com/devopsfaith/krakend-jose/signer"),
    ("auth/revoker", "github_com/devopsfaith/bloomfilter"),
    (
        "security/bot-detector",
        "github_com/devopsfaith/krakend-botdetector",
    ),
    ("security/http", "github_com/devopsfaith/krakend-httpsecure"),
    ("security/cors", "github_com/devopsfaith/krakend-cors"),
    ("validation/cel", "github.com/devopsfaith/krakend-cel"),
    (
        "validation/json-schema",
        "github.com/devopsfaith/krakend-jsonschema",
    ),
    ("async/amqp", "github.com/devopsfaith/krakend-amqp/agent"),
    (
        "backend/amqp/consumer",
        "github.com/devopsfaith/krakend-amqp/consume",
    ),
    (
        "backend/amqp/producer",
        "github.com/devopsfaith/krakend-amqp/produce",
    ),
    ("backend/lambda", "github.com/devopsfaith/krakend-lambda"),
    (
        "backend/pubsub/publisher",
        "github.com/devopsfaith/krakend-pubsub/publisher",
    ),
    (
        "backend/pubsub/subscriber",
        "github.com/devopsfaith/krakend-pubsub/subscriber",
    ),
    (
        "backend/graphql",
        "github.com/devopsfaith/krakend/transport/http/client/graphql",
    ),
    ("backend/http", "github.com/devopsfaith/krakend/http"),
    ("telemetry/gelf", "github_com/devopsfaith/krakend-gelf"),
    (
        "telemetry/logging",
        "github_com/devopsfaith/krakend-gologging",
    ),
    (
        "telemetry/logstash",
        "github_com/devopsfaith/krakend-logstash",
    ),
    (
        "telemetry/metrics",
        "github_com/devopsfaith/krakend-metrics",
    ),
    ("telemetry/influx", "github_com/letgoapp/krakend-influx"),
    (
        "telemetry/opencensus",
        "github_com/devopsfaith/krakend-opencensus",
    ),
    (
        "modifier/lua-endpoint",
        "github.com/devopsfaith/krakend-lua/router",
    ),
    (
        "modifier/lua-proxy",
        "github.com/devopsfaith/krakend-lua/proxy",
    ),
    (
        "modifier/lua-backend",
        "github.com/devopsfaith/krakend-lua/proxy/backend",
    ),
    ("modifier/martian", "github.com/devopsfaith/krakend-martian"),
];

/// Those of the community edition that have one name only, and two that every edition takes as documentation.
static WITHOUT_ALIAS: [&str; 9] = [
    "backend/http/client",
    "qos/ratelimit/router",
    "qos/ratelimit/proxy",
    "telemetry/opentelemetry",
    "async/kafka",
    "backend/pubsub/publisher/kafka",
    "backend/pubsub/subscriber/kafka",
    "documentation/openapi",
    "documentation/postman",
];

/// The one level at which KrakenD looks for them.
static ONLY_IN: [(&str, &str); 11] = [
    ("auth/client-credentials", "a backend"),
    ("auth/signer", "an endpoint"),
    ("backend/http", "a backend"),
    ("backend/http/client", "a backend"),
    ("modifier/lua-backend", "a backend"),
    ("modifier/martian", "a backend"),
    ("qos/circuit-breaker", "a backend"),
    ("qos/http-cache", "a backend"),
    ("qos/ratelimit/proxy", "a backend"),
    ("qos/ratelimit/router", "an endpoint"),
    ("validation/json-schema", "an endpoint"),
];

/// Those of the Enterprise edition, as KrakenD's published schema lists them.
static ENTERPRISE: [&str; 45] = [
    "ai/llm",
    "ai/mcp",
    "auth/api-keys",
    "auth/aws-sigv4",
    "auth/basic",
    "auth/gcp",
    "auth/ntlm",
    "backend/conditional",
    "backend/grpc",
    "backend/soap",
    "backend/static-filesystem",
    "generator/openapi",
    "governance/processors",
    "governance/quota",
    "grpc",
    "modifier/body-generator",
    "modifier/jmespath",
    "modifier/request-body-extractor",
    "modifier/request-body-extractor/early",
    "modifier/request-body-generator",
    "modifier/response-body",
    "modifier/response-body-generator",
    "modifier/response-headers",
    "plugin/middleware",
    "qos/circuit-breaker/http",
    "qos/ratelimit/router/redis",
    "qos/ratelimit/service",
    "qos/ratelimit/service/redis",
    "qos/ratelimit/tiered",
    "redis",
    "security/policies",
    "server/static-filesystem",
    "server/virtualhost",
    "telemetry/ganalytics",
    "telemetry/instana",
    "telemetry/moesif",
    "telemetry/newrelic",
    "telemetry/opentelemetry-security",
    "validation/response-json-schema",
    "websocket",
    "workflow",
    "github_com/devopsfaith/krakend-swagger",
    "github_com/devopsfaith/krakend-apikeys",
    "github_com/devopsfaith/krakend-instana",
    "github.com/devopsfaith/krakend-websocket",
];

/// What begins so decides who gets in, or how much.
const GUARDS: [&str; 7] = [
    "auth/",
    "security/",
    "qos/",
    "validation/",
    "governance/",
    "plugin/",
    "modifier/lua",
];

/// Those of the Enterprise edition without which clients get the same answers.
const TUNES: [&str; 2] = ["generator/", "telemetry/"];

/// Of these, what only tells browsers what to do: without it nobody gets more than before.
const FOR_BROWSERS: [&str; 2] = ["security/cors", "security/http"];

/// Limits have one place; anywhere else KrakenD passes them over.
const PLACES: [(&str, &str); 4] = [
    ("qos/ratelimit/service", "the service"),
    ("qos/ratelimit/router", "an endpoint"),
    ("qos/ratelimit/proxy", "a backend"),
    ("qos/circuit-breaker", "a backend"),
];

/// The short name of a namespace's long one.
pub fn short_namespace(name: &str) -> &str {
    let alias = ALIASES.iter().find(|(_, long)| *long == name);
    alias.map_or(name, |(short, _)| *short)
}

fn is_community(short: &str) -> bool {
    ALIASES.iter().any(|(known, _)| *known == short) || WITHOUT_ALIAS.contains(&short)
}

fn guards(short: &str) -> bool {
    GUARDS.iter().any(|prefix| short.starts_with(prefix))
}

/// What it means that KrakenD ignores a namespace that was meant as `short`.
fn loss(short: &str) -> &'static str {
    match short {
        _ if short.starts_with("qos/") => "nothing is limited",
        _ if guards(short) => "nothing is checked",
        _ => "it has no effect",
    }
}

/// Judges one namespace of a level's `extra_config`.
pub fn judge(walk: &mut Walk, extra: &Object<'_>, name: &str, level: &str) {
    if is_comment(name) {
        return;
    }
    let pointer = extra.to(name);
    let short = short_namespace(name);
    let is_known = is_community(short) || ENTERPRISE.contains(&short) && !walk.is_lenient();
    let elsewhere = PLACES.iter().find(|it| it.0 == short && it.1 != level);
    if is_known && short.starts_with("telemetry/") {
        let message = format!(
            "the embedded gateway does not support {name:?} in {level} and sends nothing there; requests are still served"
        );
        walk.aside("no-telemetry", pointer, message);
    } else if let Some((_, place)) = elsewhere.filter(|_| is_known) {
        let message = format!(
            "KrakenD ignores the namespace {name:?} of {level}, so nothing is limited there; move it to {place}"
        );
        walk.aside("misplaced-namespace", pointer, message);
    } else if is_community(short) {
        check_options(walk, extra, name, short);
        let place = ONLY_IN.iter().find(|(known, _)| *known == short);
        if let Some((_, place)) = place.filter(|(_, place)| *place != level) {
            let message = format!(
                "KrakenD reads the namespace {name:?} only in {place}: in {level}, {}",
                loss(short)
            );
            return walk.warn("ignored-key", pointer, message);
        }
        let advice = match guards(short) {
            _ if short.starts_with("plugin/") => {
                "it names a Go plugin, which only KrakenD loads: run this fleet on KrakenD (nodes use it once it is installed)"
            }
            true => {
                "run this fleet on KrakenD (nodes use it once it is installed): without this namespace, requests that it blocks would get through"
            }
            false => "remove it, or run this fleet on KrakenD (nodes use it once it is installed)",
        };
        let message = format!(
            "the namespace {name:?} of {level} is not supported by the embedded gateway; {advice}"
        );
        walk.unsupported("unsupported-namespace", pointer, message);
    } else if ENTERPRISE.contains(&short) {
        let message = format!(
            "the namespace {name:?} of {level} is a feature of the Enterprise edition of KrakenD: other gateways ignore it, and {}",
            loss(short)
        );
        match TUNES.iter().any(|known| short.starts_with(known)) {
            true => walk.warn("enterprise-namespace", pointer, message),
            false => {
                let message = format!("{message}; run this fleet on KrakenD Enterprise");
                walk.doubtful("enterprise-namespace", pointer, message)
            }
        }
    } else {
        // One of nobody's is a plugin's, which the engine does not have. The others KrakenD ignores, and so does the engine, unless
        // requests would pass that were meant to be stopped.
        let meant = meant(walk, name);
        let is_plugin = meant.is_none() && relatives(name).is_empty();
        let meant = meant.unwrap_or(short);
        let protects = guards(meant) && !FOR_BROWSERS.contains(&meant);
        let message = unknown(walk, name, level);
        match is_plugin || protects {
            true => walk.doubtful("unknown-namespace", pointer, message),
            false => walk.warn("unknown-namespace", pointer, message),
        }
    }
}

/// Warns of a namespace that the engine has and KrakenD CE ignores. Every fleet hears of it, because a fleet can change its engine.
pub fn check_edition(walk: &mut Walk, extra: &Object<'_>, name: &str, short: &str) {
    if ENTERPRISE.contains(&short) {
        let message = format!(
            "{name:?} works on the embedded gateway and on KrakenD Enterprise; KrakenD CE ignores it, so there {}",
            loss(short)
        );
        walk.warn("enterprise-namespace", extra.to(name), message);
    }
}

/// Options with names of version 2 are ignored like namespaces that do not exist.
pub fn check_options(walk: &mut Walk, extra: &Object<'_>, name: &str, short: &str) {
    let Some(options) = extra.object(name) else {
        return;
    };
    for option in options.map.keys() {
        if let Some(present) = old_names::of_option(short, option) {
            let message = format!(
                "{option:?} in {name:?} was renamed to {present:?} in version 3; KrakenD ignores the old name"
            );
            walk.strict_key("unknown-option", options.to(option), message);
        }
    }
}

fn unknown(walk: &mut Walk, name: &str, level: &str) -> String {
    if let Some(short) = meant(walk, name) {
        return format!(
            "KrakenD ignores the namespace {name:?} of {level}, so {}; did you mean {short:?}?",
            loss(short)
        );
    }
    let relatives = relatives(name);
    match relatives.is_empty() {
        true => format!(
            "the namespace {name:?} of {level} is unknown: KrakenD ignores it, unless a plugin of yours reads it"
        ),
        false => format!(
            "KrakenD ignores the namespace {name:?} of {level}, so {}; known namespaces: {}",
            loss(name),
            relatives.join(", ")
        ),
    }
}

/// Known names that begin with the same word, in quotes.
fn relatives(name: &str) -> Vec<String> {
    let family = name.split_inclusive('/').next().unwrap_or_default();
    known_names()
        .filter(|known| family.ends_with('/') && known.starts_with(family))
        .map(|known| format!("{known:?}"))
        .collect()
}

/// The short name of what was probably meant.
fn meant(walk: &mut Walk, name: &str) -> Option<&'static str> {
    if let Some(present) = old_names::of_namespace(name) {
        return Some(present);
    }
    // The long names mix both hosts, and nobody remembers which has which.
    let plain = |name: &str| name.to_lowercase().replace("github_com", "github.com");
    let written = plain(name);
    let other_host = ALIASES.iter().find(|(_, long)| plain(long) == written);
    if let Some((short, _)) = other_host {
        return Some(*short);
    }
    let long = ALIASES.iter().map(|(_, long)| *long);
    let near = walk.did_you_mean(("namespaces", name), known_names().chain(long));
    if let Some(near) = near {
        let short = ALIASES.iter().find(|(_, long)| *long == near);
        return Some(short.map_or(near, |(short, _)| *short));
    }
    // The right name in the wrong family, such as `server/cors`.
    let (_, last) = name.rsplit_once('/')?;
    let mut same =
        known_names().filter(|known| known.rsplit_once('/').is_some_and(|it| it.1 == last));
    same.next().filter(|_| same.next().is_none())
}

fn known_names() -> impl Iterator<Item = &'static str> {
    let short = ALIASES.iter().map(|(short, _)| *short);
    let others = WITHOUT_ALIAS.iter().chain(&ENTERPRISE).copied();
    short.chain(others.filter(|name| !name.starts_with("github")))
}

/// A namespace that stands beside `extra_config` instead of in it.
pub fn misplaced(name: &str, level: &str) -> Option<String> {
    let short = short_namespace(name);
    let is_one =
        name.contains('/') && (is_community(short) || ENTERPRISE.contains(&short) || guards(short));
    is_one.then(|| {
        format!(
            "{name:?} belongs in the \"extra_config\" of {level}: here KrakenD ignores it, and {}",
            loss(short)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Strictness, check};

    fn told(name: &str, strictness: Strictness) -> String {
        let document = format!(
            "{{\"version\": 3, \"endpoints\": [{{\"endpoint\": \"/a\", \"backend\": [{{\"url_pattern\": \"/\", \"host\": [\"http://h:80\"]}}], \"extra_config\": {{\"{name}\": {{}}}}}}]}}"
        );
        check(document.as_bytes(), strictness).to_string()
    }

    #[test]
    fn every_name_that_krakend_takes_is_known() {
        let long = ALIASES.iter().map(|(_, long)| *long);
        for name in ALIASES.iter().map(|(short, _)| *short).chain(long) {
            let told = told(name, Strictness::Lenient);
            assert!(!told.contains("-namespace]"), "{told}");
        }
        for name in ENTERPRISE {
            let told = told(name, Strictness::Lenient);
            assert!(told.contains("of the Enterprise edition"), "{told}");
        }
    }

    #[test]
    fn nobody_is_advised_to_leave_out_what_protects() {
        let names = [
            "auth/x",
            "security/x",
            "qos/x",
            "auth/validator",
            "qos/ratelimit/router",
        ];
        let long = ALIASES.iter().filter(|(short, _)| guards(short));
        let names = names.into_iter().chain(long.map(|(_, long)| *long));
        for name in names {
            for name in [
                name.to_owned(),
                name.replace("github.com", "github_com"),
                format!("{name}s"),
            ] {
                for strictness in [Strictness::Strict, Strictness::Lenient] {
                    let told = told(&name, strictness);
                    assert!(!told.contains("remove"), "{told}");
                }
            }
        }
    }

    #[test]
    fn a_name_that_krakend_ignores_leads_to_the_one_that_was_meant() {
        for (written, meant) in [
            (
                "github_com/devopsfaith/krakend-jose/validator",
                "auth/validator",
            ),
            ("github.com/devopsfaith/krakend-cors", "security/cors"),
            (
                "github.com/devopsfaith/krakend-ratelimit/juju/router",
                "qos/ratelimit/router",
            ),
            ("auth/validater", "auth/validator"),
            ("server/cors", "security/cors"),
        ] {
            let told = told(written, Strictness::Lenient);
            assert!(told.contains(&format!("did you mean {meant:?}?")), "{told}");
            assert!(told.contains("nothing is"), "{told}");
        }
        let told = told("security/secure-headers", Strictness::Lenient);
        assert!(
            told.contains("nothing is checked") && told.contains("security/http"),
            "{told}"
        );
    }
}
