//! The values of `format` for which KrakenD's validator differs from the `jsonschema` crate.
//!
//! Both assert formats only up to draft 7. KrakenD knows the same formats in every draft, and accepts any URL that Go can parse.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use jsonschema::Validator;
use krakend_template::translate_regex;
use regex::Regex;
use serde_json::json;

type FormatCheck = fn(&str) -> bool;

/// Whether a pattern, compiled on first use, matches the whole text.
macro_rules! is_match {
    ($pattern:literal, $text:expr) => {{
        static REGEX: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(concat!("^(?:", $pattern, ")$")).expect("the pattern is valid")
        });
        REGEX.is_match($text)
    }};
}

pub(super) const FORMATS: [(&str, FormatCheck); 14] = [
    ("duration", is_duration),
    ("email", is_email),
    ("hostname", is_hostname),
    ("iri", is_uri),
    ("iri-reference", is_uri_reference),
    ("json-pointer", |text| is_match!("(/([^~]|~[01])*)?", text)),
    ("period", is_period),
    ("regex", |text| Regex::new(&translate_regex(text)).is_ok()),
    ("relative-json-pointer", |text| {
        is_match!("(0|[1-9][0-9]*)(#|/([^~]|~[01])*)?", text)
    }),
    ("semver", is_semver),
    ("uri", is_uri),
    ("uri-reference", is_uri_reference),
    ("uri-template", is_uri_template),
    ("uuid", |text| {
        is_match!(
            "[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}",
            text
        )
    }),
];

fn is_duration(text: &str) -> bool {
    let is_well_formed = is_match!(
        "P([0-9]+W|([0-9]+Y)?([0-9]+M)?([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)",
        text
    );
    is_well_formed && !text.ends_with(['P', 'T'])
}

fn is_date_time(text: &str) -> bool {
    static DATE_TIME: LazyLock<Validator> = LazyLock::new(|| {
        jsonschema::draft7::new(&json!({"format": "date-time"})).expect("the schema is valid")
    });
    DATE_TIME.is_valid(&text.into())
}

fn is_period(text: &str) -> bool {
    text.split_once('/').is_some_and(|(start, end)| {
        (is_date_time(start) && (is_date_time(end) || is_duration(end)))
            || (is_duration(start) && is_date_time(end))
    })
}

fn is_semver(text: &str) -> bool {
    let (version, build) = text.split_once('+').unwrap_or((text, "0"));
    let (core, pre_release) = version.split_once('-').unwrap_or((version, "0"));
    let is_number = |part: &str| is_match!("0|[1-9][0-9]*", part);
    let is_word = |part: &str| is_match!("[0-9]*[A-Za-z-][0-9A-Za-z-]*", part);
    core.split('.').count() == 3
        && core.split('.').all(is_number)
        && pre_release
            .split('.')
            .all(|it| is_number(it) || is_word(it))
        && build.split('.').all(|it| is_match!("[0-9A-Za-z-]+", it))
}

fn is_hostname(text: &str) -> bool {
    let name = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label| is_match!("[[:alnum:]]([[:alnum:]-]{0,61}[[:alnum:]])?", label);
    name.len() <= 253 && name.split('.').all(is_label)
}

fn is_email(text: &str) -> bool {
    let Some((local, domain)) = text.rsplit_once('@') else {
        return false;
    };
    let is_atom = |atom| is_match!(r"[[:alnum:]!#$%\&'*+/=?^_`{|}\~-]+", atom);
    // KrakenD accepts an empty local part.
    let is_local =
        local.is_empty() || is_match!(r#""[^"\\]*""#, local) || local.split('.').all(is_atom);
    let is_domain = match domain.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(address) => match address.strip_prefix("IPv6:") {
            Some(address) => address.parse::<Ipv6Addr>().is_ok(),
            None => address.parse::<Ipv4Addr>().is_ok(),
        },
        None => is_hostname(domain),
    };
    text.len() <= 254 && local.len() <= 64 && is_local && is_domain
}

fn is_uri(text: &str) -> bool {
    parse_url(text).is_some_and(|url| url.has_scheme)
}

fn is_uri_reference(text: &str) -> bool {
    !text.contains('\\') && parse_url(text).is_some()
}

fn is_uri_template(text: &str) -> bool {
    let is_balanced = |segment| is_match!(r"[^{}]*(\{[^{}]*\}[^{}]*)*", segment);
    parse_url(text).is_some_and(|url| url.path.split('/').all(is_balanced))
}

struct ParsedUrl<'a> {
    has_scheme: bool,
    path: &'a str,
}

/// Returns `None` where Go's `url.Parse` fails. Go does not validate the query, and allows spaces and non-ASCII letters in a
/// path.
fn parse_url(text: &str) -> Option<ParsedUrl<'_>> {
    let (text, fragment) = text.split_once('#').unwrap_or((text, ""));
    if text.contains(|c: char| c.is_ascii_control()) || !has_valid_escapes(fragment) {
        return None;
    }
    let text = text.split_once('?').map_or(text, |(before, _)| before);
    let after_scheme = text
        .split_once(':')
        .filter(|(scheme, _)| is_match!("[A-Za-z][A-Za-z0-9+.-]*", scheme))
        .map(|(_, rest)| rest);
    let has_scheme = after_scheme.is_some();
    let rest = after_scheme.unwrap_or(text);
    let path = if let Some(rest) = rest.strip_prefix("//") {
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        is_authority(authority).then_some(path)?
    } else if has_scheme && !rest.starts_with('/') {
        // An opaque URL such as `mailto:a@b` has no path.
        ""
    } else {
        (!rest.split('/').next()?.contains(':')).then_some(rest)?
    };
    has_valid_escapes(path).then_some(ParsedUrl { has_scheme, path })
}

fn is_authority(authority: &str) -> bool {
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let is_user = is_match!(r"[[:alnum:]._:\~!$\&'()*+,;=%@-]*", user) && has_valid_escapes(user);
    let is_host = match host.strip_prefix('[').and_then(|it| it.rsplit_once(']')) {
        Some((address, port)) => {
            address.parse::<Ipv6Addr>().is_ok() && is_match!("(:[0-9]*)?", port)
        }
        None => is_match!(
            r#"([[:alnum:][:^ascii:]._\~!$\&'()*+,;=<>"-]|%25|%[89A-Fa-f][[:xdigit:]])*(:[0-9]*)?"#,
            host
        ),
    };
    is_user && is_host
}

fn has_valid_escapes(text: &str) -> bool {
    is_match!("([^%]|%[[:xdigit:]]{2})*", text)
}
