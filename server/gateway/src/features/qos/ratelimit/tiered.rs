//! `qos/ratelimit/tiered`: chooses a request's limits by a header, which a key or token check usually sets.
//!
//! The service's tiers also run inside each endpoint, after those checks.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderName, Response};
use serde_json::Value;

use super::shared::{
    LimitOptions, LimitRule, LimitStage, SERVICE_NAME, endpoint_name, respond_within,
};
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::limits::LimitScope;
use crate::features::validation::cel::CelTextRule;
use crate::features::{BuildContext, Diagnostics, LayerBuildError, OptionReader};
use crate::protocol::header_values;

pub const NAMESPACE: &str = "qos/ratelimit/tiered";
/// A tier's two limits, each with the end of its name.
const LIMITS: [(&str, LimitScope, &str); 2] = [
    ("ratelimit", LimitScope::Node, ", on each node"),
    ("ratelimit_redis", LimitScope::Fleet, ""),
];

enum TierMatcher {
    Literal(String),
    Policy(CelTextRule),
    Any,
}

struct Tier<L> {
    matcher: TierMatcher,
    limits: Vec<L>,
}

/// A limit with its name within the namespace.
type NamedLimit = (String, LimitOptions);

struct TieredLayer {
    /// `None` if only a client could have set the header.
    header: Option<HeaderName>,
    tiers: Vec<Tier<Arc<LimitRule>>>,
    next: NextResponder,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse(options, diagnostics);
}

fn parse(
    options: &Value,
    diagnostics: &mut Diagnostics,
) -> Option<(HeaderName, Vec<Tier<NamedLimit>>)> {
    let mut reader = OptionReader::new(options, diagnostics);
    let header = reader.read_strictly("tier_key", "a header's name", |it| {
        it.as_str()?.parse().ok()
    });
    let listed = reader.read_strictly("tiers", "a list of tiers", Value::as_array);
    reader.finish();
    if options["tier_key"].is_null() || options["tiers"].is_null() {
        diagnostics.error(
            "",
            r#"tiers need "tier_key", which names a header, and the list "tiers""#,
        );
    }
    let tiers = listed?.iter().enumerate().filter_map(|(index, tier)| {
        diagnostics.nested(&format!("/tiers/{index}"), |it| parse_tier(tier, it))
    });
    let tiers: Vec<_> = tiers.collect();
    match tiers.iter().position(|it| matches!(it.matcher, TierMatcher::Any)) {
        None => diagnostics.warn("/tiers", r#"a request that matches no tier is not limited; end with one that has "tier_value_as": "*""#),
        Some(index) if index + 1 < tiers.len() => {
            diagnostics.suspicious(format!("/tiers/{index}"), "this tier matches every request, so the later ones never apply; move it to the end");
        }
        Some(_) => {}
    }
    Some((header?, tiers))
}

fn parse_tier(tier: &Value, diagnostics: &mut Diagnostics) -> Option<Tier<NamedLimit>> {
    let mut reader = OptionReader::new(tier, diagnostics);
    let value = reader.read_strictly("tier_value", "a string", Value::as_str);
    let kind = reader.read_strictly("tier_value_as", "a string", Value::as_str);
    LIMITS.iter().for_each(|it| reader.mark_known(it.0));
    reader.finish_with_restricting(&LIMITS.map(|it| it.0));
    let matcher = match (kind.unwrap_or("literal"), value) {
        ("*", _) => Ok(TierMatcher::Any),
        ("literal", Some(value)) => Ok(TierMatcher::Literal(value.into())),
        ("policy", Some(source)) => CelTextRule::compile(source).map(TierMatcher::Policy),
        ("literal" | "policy", None) => Err(r#"the tier needs a "tier_value""#.to_owned()),
        _ => Err(r#""tier_value_as" must be "literal", "policy" or "*""#.to_owned()),
    };
    let matcher = matcher
        .map_err(|reason| diagnostics.error("", reason))
        .ok()?;
    if matches!(&matcher, TierMatcher::Literal(it) if it == "*") {
        diagnostics.suspicious(
            "/tier_value",
            r#"this tier matches only the text "*"; for all requests write "tier_value_as": "*""#,
        );
    }
    let name = value.filter(|_| kind != Some("*")).unwrap_or("*");
    let limits = LIMITS.into_iter().filter_map(|(option, scope, suffix)| {
        let options = tier.get(option).filter(|it| !it.is_null())?;
        let limit = diagnostics.nested(&format!("/{option}"), |it| {
            LimitOptions::parse(options, scope, it)
        });
        Some((format!("tier {name}{suffix}"), limit))
    });
    let limits = limits.collect();
    Some(Tier { matcher, limits })
}

pub fn wrap_endpoint(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    wrap(options, &endpoint_name(context), next, context)
}

/// It is called for the service, where it adds no layer, and for each endpoint.
pub fn wrap_service(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    match context.endpoint {
        Some(_) => wrap(options, SERVICE_NAME, next, context),
        None => Ok(next),
    }
}

fn wrap(
    options: &Value,
    owner: &str,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let parsed = parse(options, &mut diagnostics);
    diagnostics.ensure_no_errors()?;
    let Some((header, tiers)) = parsed else {
        return Ok(next);
    };
    let rule = |(name, options)| LimitRule::new(options, format!("{owner}, {name}"), context);
    let tiers = tiers.into_iter().map(|tier| Tier {
        matcher: tier.matcher,
        limits: tier.limits.into_iter().map(rule).collect(),
    });
    Ok(Arc::new(TieredLayer {
        tiers: tiers.collect(),
        header: Some(header).filter(|it| !context.auth.is_forgeable(it, context.endpoint)),
        next,
    }))
}

impl Responder for TieredLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let header = self.header.as_ref();
        let value = header
            .map(|it| header_values::first_text(&request.parts.headers, it))
            .unwrap_or_default();
        let tier = self.tiers.iter().find(|tier| match &tier.matcher {
            TierMatcher::Literal(literal) => *literal == value,
            TierMatcher::Policy(rule) => rule.matches(&value),
            TierMatcher::Any => true,
        });
        match tier {
            Some(tier) => {
                respond_within(&tier.limits, LimitStage::PerClient, request, &*self.next).boxed()
            }
            None => self.next.respond(request),
        }
    }
}
