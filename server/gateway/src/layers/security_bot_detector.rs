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
use regex::bytes::RegexSet;
use serde_json::Value;

use super::{Notes, Options, Place};
use crate::engine::{Body, NextResponder, Responder, Visit, render};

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
    let rules = Rules::read(options, &mut Notes::default());
    let rules = rules.ok_or("a pattern is invalid")?;
    Ok(Arc::new(BotDetector { rules, next }))
}

impl Rules {
    /// `None` where not all patterns can be read: KrakenD then lets every bot in.
    fn read(options: &Value, notes: &mut Notes) -> Option<Self> {
        let mut options = Options::new(options, notes);
        let names = |names: Vec<String>| names.into_iter().map(String::into_bytes).collect();
        let (allowed, denied) = (names(options.texts("allow")), names(options.texts("deny")));
        let denies_nobody = options.flag("empty_user_agent_is_bot");
        if options.number("cache_size") < 0 {
            options.error(
                "cache_size",
                "cache_size is negative, so KrakenD lets every bot in; remove it",
            );
        }
        let patterns = RegexSet::new(options.texts("patterns"));
        if let Err(error) = &patterns {
            let message = format!("a pattern is invalid, so KrakenD lets every bot in: {error}");
            options.error("patterns", message);
        }
        options.end();
        Some(Rules {
            allowed,
            denied,
            patterns: patterns.ok()?,
            denies_nobody,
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
    fn respond(&self, visit: Visit) -> BoxFuture<'_, Response<Body>> {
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
    fn what_makes_krakend_let_every_bot_in_is_refused() {
        for options in [
            json!({"patterns": ["("]}),
            json!({"deny": "bad"}),
            json!({"cache_size": -1}),
        ] {
            let mut notes = Notes::default();
            check(&options, &mut notes);
            assert!(notes.found.iter().any(|note| note.is_error()), "{options}");
        }
    }
}
