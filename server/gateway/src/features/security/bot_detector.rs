//! `security/bot-detector`: rejects bots by their `User-Agent`.
//!
//! All patterns are matched in one pass over the header. That is cheaper than a lookup in a cache shared by all requests, so
//! `cache_size` creates no cache here. A cache would never change the result.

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

use crate::exchange::encoding::render;
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::option_reader::lowercased;
use crate::features::{BuildContext, Diagnostics, LayerBuildError, OptionNames};
use crate::monitoring::samples::RejectionReason;

const OPTION_NAMES: OptionNames<'_> = OptionNames {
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
struct BotDetectorOptions {
    allow: Vec<String>,
    deny: Vec<String>,
    patterns: Vec<String>,
    cache_size: f64,
    empty_user_agent_is_bot: bool,
}

struct BotDetector {
    rules: BotRules,
    next: NextResponder,
}

struct BotRules {
    allowed: HashSet<Vec<u8>>,
    denied: HashSet<Vec<u8>>,
    patterns: RegexSet,
    empty_user_agent_is_bot: bool,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    BotRules::parse(options, diagnostics);
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    _: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let rules = BotRules::parse(options, &mut diagnostics);
    diagnostics.ensure_no_errors()?;
    Ok(match rules {
        Some(rules) => Arc::new(BotDetector { rules, next }),
        None => next,
    })
}

impl BotRules {
    /// Returns `None` if the options are invalid, in which case KrakenD admits every bot.
    fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Option<Self> {
        let options = lowercased(options);
        diagnostics.unknown_options(&options, &OPTION_NAMES);
        let config = match BotDetectorOptions::deserialize(&options) {
            Ok(config) if options.is_object() => config,
            result => {
                let reason = result.map_or_else(
                    |error| error.to_string(),
                    |_| "they must be an object".to_owned(),
                );
                diagnostics.unprotected(
                    "",
                    format!("KrakenD cannot read these options, and lets every bot in: {reason}"),
                );
                return None;
            }
        };
        if config.cache_size <= -1.0 {
            diagnostics.unprotected(
                "/cache_size",
                "cache_size is negative, so KrakenD lets every bot in; remove it",
            );
            return None;
        }
        let patterns = config.patterns.iter().map(|it| translate_regex(it));
        let patterns = RegexSetBuilder::new(patterns)
            .size_limit(MAX_REGEX_BYTES)
            .build()
            .map_err(|error| {
                diagnostics.error(
                    "/patterns",
                    format!("a pattern is invalid, so KrakenD lets every bot in: {error}"),
                );
                diagnostics.mark_last_as_unprotected();
            });
        let names = |names: Vec<String>| names.into_iter().map(String::into_bytes).collect();
        Some(BotRules {
            allowed: names(config.allow),
            denied: names(config.deny),
            patterns: patterns.ok()?,
            empty_user_agent_is_bot: config.empty_user_agent_is_bot,
        })
    }

    fn is_bot(&self, user_agent: &[u8]) -> bool {
        match user_agent {
            b"" => self.empty_user_agent_is_bot,
            user_agent if self.allowed.contains(user_agent) => false,
            user_agent => self.denied.contains(user_agent) || self.patterns.is_match(user_agent),
        }
    }
}

impl Responder for BotDetector {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let user_agent = request.parts.headers.get(USER_AGENT);
        let user_agent = user_agent
            .map(http::HeaderValue::as_bytes)
            .unwrap_or_default();
        if self.rules.is_bot(user_agent) {
            let response = RejectionReason::Bot.mark(render::empty(StatusCode::FORBIDDEN));
            std::future::ready(response).boxed()
        } else {
            self.next.respond(request)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bots_are_detected_by_their_user_agent() {
        let options = json!({"allow": ["good bot"], "deny": ["bad"], "patterns": ["(?i)bot$", "^curl/\\d+"],
            "empty_user_agent_is_bot": true, "cache_size": 100});
        let rules = BotRules::parse(&options, &mut Diagnostics::default()).expect("good patterns");
        for (user_agent, is_bot) in [
            ("good bot", false),
            ("other Bot", true),
            ("bad", true),
            ("bad guy", false),
            ("curl/8", true),
            ("a curl/8", false),
            ("", true),
        ] {
            assert_eq!(rules.is_bot(user_agent.as_bytes()), is_bot, "{user_agent}");
        }
    }

    #[test]
    fn what_makes_krakend_let_every_bot_in_is_refused_or_a_dropped_protection() {
        for options in [
            json!({"patterns": ["("]}),
            json!({"deny": "bad"}),
            json!({"cache_size": -1}),
        ] {
            let mut diagnostics = Diagnostics::default();
            check(&options, &mut diagnostics);
            assert!(
                diagnostics
                    .entries
                    .iter()
                    .any(|diagnostic| diagnostic.is_error() || diagnostic.drops_protection),
                "{options}"
            );
        }
    }
}
