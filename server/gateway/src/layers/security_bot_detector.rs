//! `security/bot-detector`: programs that name themselves in `User-Agent` are turned away.
//!
//! All patterns are looked for in one pass over the name. That takes less than a look into a cache that all requests share, so
//! `cache_size` needs none here: it never changes an answer.

use std::collections::HashSet;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::USER_AGENT;
use http::{Response, StatusCode};
use krakend_template::{MAX_REGEX_BYTES, translate_regex};
use regex::bytes::{RegexSet, RegexSetBuilder};
use serde::Deserialize;
use serde_json::Value;

use super::options::lowercased;
use super::{Notes, OptionNames, Place};
use crate::engine::{Body, NextResponder, Responder, Visit, render};

const NAMES: OptionNames<'_> = OptionNames {
    known: &[
        "allow",
        "cache_size",
        "deny",
        "empty_user_agent_is_bot",
        "patterns",
    ],
    restricting: &["deny", "empty_user_agent_is_bot", "patterns"],
};

#[derive(Default, Deserialize)]
#[serde(default)]
struct Written {
    allow: Vec<String>,
    deny: Vec<String>,
    patterns: Vec<String>,
    cache_size: f64,
    empty_user_agent_is_bot: bool,
}

struct BotDetector {
    rules: Rules,
    next: NextResponder,
}

struct Rules {
    allowed: HashSet<Vec<u8>>,
    denied: HashSet<Vec<u8>>,
    patterns: RegexSet,
    denies_nobody: bool,
}

pub fn check(options: &Value, notes: &mut Notes) {
    Rules::read(options, notes);
}

pub fn wrap(options: &Value, next: NextResponder, _: &Place<'_>) -> Result<NextResponder, String> {
    let mut notes = Notes::default();
    let rules = Rules::read(options, &mut notes);
    notes.refused()?;
    Ok(match rules {
        Some(rules) => Arc::new(BotDetector { rules, next }),
        None => next,
    })
}

impl Rules {
    /// `None` where the options cannot be read: KrakenD then lets every bot in.
    fn read(options: &Value, notes: &mut Notes) -> Option<Self> {
        let options = lowercased(options);
        notes.unknown_options(&options, &NAMES);
        let written = match Written::deserialize(&options) {
            Ok(written) if options.is_object() => written,
            result => {
                let why = result.map_or_else(
                    |error| error.to_string(),
                    |_| "they must be an object".to_owned(),
                );
                notes.unprotected(
                    "",
                    format!("KrakenD cannot read these options, and lets every bot in: {why}"),
                );
                return None;
            }
        };
        if written.cache_size <= -1.0 {
            notes.unprotected(
                "/cache_size",
                "cache_size is negative, so KrakenD lets every bot in; remove it",
            );
            return None;
        }
        let patterns = written.patterns.iter().map(|it| translate_regex(it));
        let patterns = RegexSetBuilder::new(patterns)
            .size_limit(MAX_REGEX_BYTES)
            .build()
            .map_err(|error| {
                notes.error(
                    "/patterns",
                    format!("a pattern is invalid, so KrakenD lets every bot in: {error}"),
                );
                notes.mark_last_as_unprotected();
            });
        let names = |names: Vec<String>| names.into_iter().map(String::into_bytes).collect();
        Some(Rules {
            allowed: names(written.allow),
            denied: names(written.deny),
            patterns: patterns.ok()?,
            denies_nobody: written.empty_user_agent_is_bot,
        })
    }

    fn is_bot(&self, name: &[u8]) -> bool {
        match name {
            b"" => self.denies_nobody,
            name if self.allowed.contains(name) => false,
            name => self.denied.contains(name) || self.patterns.is_match(name),
        }
    }
}

impl Responder for BotDetector {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        let name = visit.parts.headers.get(USER_AGENT);
        let name = name.map(http::HeaderValue::as_bytes).unwrap_or_default();
        match self.rules.is_bot(name) {
            true => std::future::ready(render::empty(StatusCode::FORBIDDEN)).boxed(),
            false => self.next.respond(visit),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bots_are_known_by_their_names() {
        let options = json!({"allow": ["good bot"], "deny": ["bad"], "patterns": ["(?i)bot$", "^curl/\\d+"],
            "empty_user_agent_is_bot": true, "cache_size": 100});
        let rules = Rules::read(&options, &mut Notes::default()).expect("good patterns");
        for (name, is_bot) in [
            ("good bot", false),
            ("other Bot", true),
            ("bad", true),
            ("bad guy", false),
            ("curl/8", true),
            ("a curl/8", false),
            ("", true),
        ] {
            assert_eq!(rules.is_bot(name.as_bytes()), is_bot, "{name}");
        }
    }

    #[test]
    fn what_makes_krakend_let_every_bot_in_is_refused_or_a_dropped_protection() {
        for options in [
            json!({"patterns": ["("]}),
            json!({"deny": "bad"}),
            json!({"cache_size": -1}),
        ] {
            let mut notes = Notes::default();
            check(&options, &mut notes);
            assert!(
                notes
                    .found
                    .iter()
                    .any(|note| note.is_error() || note.drops_protection),
                "{options}"
            );
        }
    }
}
