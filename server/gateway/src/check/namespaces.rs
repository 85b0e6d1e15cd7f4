//! Checks the namespaces of `extra_config`, under their short and long names.
//!
//! KrakenD silently ignores unknown namespaces, so a token check with a misspelt name checks nothing. Findings therefore suggest
//! the closest known name, and never advise removing a protection.

use std::sync::LazyLock;

use krakend_document::{
    ConfigLevel, Edition, NAMESPACES, NamespaceEffect, NamespaceSpec, SyntaxVersion, aliases,
    short_namespace,
};

use serde_json::Value;

use super::linter::{ConfigLinter, ConfigObject, is_comment};
use super::{old_names, protections, synonyms, tls_keys};
use crate::config::{AffectedGateways, did_you_mean, is_zero_value};
use crate::features::ignored_by_community_edition;
use crate::features::proxy::{self, flatmap};

const PLUGIN_ADVICE: &str = "it names a Go plugin, which only KrakenD loads. Use what is built in: \"krakend-node/forward-auth\" to ask an authentication service, \"auth/api-keys\", \"auth/basic\", \"krakend-node/ip-filter\", \"no_redirect\" in \"backend/http/client\", or Lua (/docs/guides/replace-plugins). Or run this fleet on KrakenD (nodes use it once it is installed)";

/// The short and long names of all protections.
static PROTECTIONS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let names = known_names().chain(aliases().map(|(_, long)| long));
    names
        .filter(|name| is_protection(short_namespace(name)))
        .collect()
});

fn is_community(name: &str) -> bool {
    edition_of(name) == Some(Edition::Community)
}

fn is_enterprise(name: &str) -> bool {
    edition_of(name) == Some(Edition::Enterprise)
}

fn edition_of(name: &str) -> Option<Edition> {
    Some(NamespaceSpec::find(name)?.edition)
}

/// Whether it is a rate limit or a circuit breaker that each gateway enforces alone.
fn is_local_limit(name: &str) -> bool {
    NamespaceSpec::find(name).is_some_and(|spec| {
        !spec.is_fleet_wide
            && matches!(
                spec.effect,
                NamespaceEffect::RateLimit | NamespaceEffect::Breaker
            )
    })
}

/// Whether any edition of KrakenD has a namespace with this short name.
pub fn is_known(short: &str) -> bool {
    is_community(short) || is_enterprise(short)
}

/// Whether ignoring the namespace with this short name drops a protection.
pub fn is_protection(short: &str) -> bool {
    NamespaceEffect::of(short).must_take_effect()
}

/// Describes the consequence of KrakenD ignoring a namespace that was meant to be `short`.
pub fn consequence_of_ignoring(short: &str) -> &'static str {
    match NamespaceEffect::of(short) {
        NamespaceEffect::Cache => "nothing is cached",
        NamespaceEffect::RateLimit | NamespaceEffect::Breaker => "nothing is limited",
        NamespaceEffect::Traffic | NamespaceEffect::Passive => "it has no effect",
        _ => "nothing is checked",
    }
}

/// Warns that a namespace is ignored. If the `intended` namespace is a protection, reports it as dropped.
pub fn warn_ignored(
    linter: &mut ConfigLinter,
    code: &'static str,
    pointer: String,
    intended: &str,
    message: String,
) {
    if is_protection(short_namespace(intended)) {
        linter.warn_dropped_protection(code, pointer, &message);
    } else {
        linter.warn(code, pointer, message);
    }
}

/// Names the levels at which KrakenD reads a namespace, if `level` is not among them.
fn expected_levels(short: &str, level: ConfigLevel) -> Option<String> {
    let levels = NamespaceSpec::find(short)?.levels;
    if levels.is_empty() || levels.contains(&level) {
        return None;
    }
    let names: Vec<_> = levels.iter().map(|level| level.name()).collect();
    Some(names.join(" or "))
}

/// Whether the engine or KrakenD would read the namespace `name` at `level`.
pub fn is_read_at(extra: &ConfigObject<'_>, name: &str, level: ConfigLevel) -> bool {
    let short = short_namespace(name);
    !is_overridden(extra, name) && expected_levels(short, level).is_none()
}

/// Whether `name` is a long name whose short name is also present. KrakenD 2.13 then uses the short one.
pub fn is_overridden(extra: &ConfigObject<'_>, name: &str) -> bool {
    let short = short_namespace(name);
    short != name && extra.map.contains_key(short)
}

/// Warns of a long name that its short one overrides, or that KrakenD 3.0 does not know.
pub fn check_long_name(linter: &mut ConfigLinter, extra: &ConfigObject<'_>, name: &str) {
    let short = short_namespace(name);
    if is_overridden(extra, name) {
        let message = format!(
            "KrakenD ignores {name:?} because {short:?} is there too; merge both into {short:?}"
        );
        if extra.map.get(name) == extra.map.get(short) {
            linter.warn("ignored-key", extra.pointer_to(name), message);
        } else {
            warn_ignored(
                linter,
                "ignored-key",
                extra.pointer_to(name),
                short,
                message,
            );
        }
    } else if short != name && linter.syntax == SyntaxVersion::V4 {
        let message = format!(
            "{name:?} is the long name of {short:?}: nodes apply it, but a KrakenD 3.0 run without a node would ignore it; `krakend-cluster-manager config migrate` rewrites it"
        );
        linter.warn("long-namespace", extra.pointer_to(name), message);
    }
}

/// Reports a namespace that the engine does not implement at this level.
pub fn check_unhandled_namespace(
    linter: &mut ConfigLinter,
    extra: &ConfigObject<'_>,
    name: &str,
    level: ConfigLevel,
) {
    if is_comment(name) {
        return;
    }
    let pointer = extra.pointer_to(name);
    let short = short_namespace(name);
    let expected_levels = expected_levels(short, level);
    let level = level.name();
    let is_named = is_community(short) || is_enterprise(short) && !linter.is_lenient();
    if is_named && short.starts_with("telemetry/") {
        let mut message = format!(
            "the embedded gateway does not support {name:?} in {level} and sends nothing there; requests are still served"
        );
        if short == "telemetry/opencensus" {
            message.push_str(". Replace it with \"telemetry/opentelemetry\" (/docs/guides/traces#replace-opencensus)");
        }
        linter.warn_if_embedded("no-telemetry", pointer, message);
    } else if short.starts_with("documentation/") {
        let message = format!("{name:?} only documents the API, and has no effect on requests");
        linter.warn_if_embedded("ignored-key", pointer, message);
    } else if short == "auth/jwk-client" {
        let message = format!(
            "{name:?} has no effect; set \"shared_cache_duration\" in the service's \"auth/validator\""
        );
        linter.warn_if_embedded("ignored-key", pointer, message);
    } else if short == "redis" && !linter.is_lenient() {
        let message = "the embedded gateway connects to no Redis: the nodes of a fleet share their rate limits directly";
        linter.warn("ignored-key", pointer, message);
    } else if let Some(levels) = expected_levels {
        let code = if is_local_limit(short) {
            "misplaced-namespace"
        } else {
            "ignored-key"
        };
        let message = format!(
            "KrakenD ignores the namespace {name:?} of {level}, so {} there; move it to {levels}",
            consequence_of_ignoring(short)
        );
        if restricts_hosts(short, &extra.map[name]) {
            linter.warn_no_effect(pointer, &message);
        } else if is_enterprise(short) && NamespaceEffect::of(short) == NamespaceEffect::Traffic {
            linter.unsupported_or_warn(code, pointer, message);
        } else {
            warn_ignored(linter, code, pointer, short, message);
        }
    } else if is_community(short) {
        let advice = if short.starts_with("plugin/") {
            PLUGIN_ADVICE
        } else {
            "remove it, or run this fleet on KrakenD (nodes use it once it is installed)"
        };
        let message = format!(
            "the namespace {name:?} of {level} is not supported by the embedded gateway; {advice}"
        );
        linter.unsupported("unsupported-namespace", pointer, message);
    } else if is_enterprise(short) {
        let message = format!(
            "the namespace {name:?} of {level} is a feature of the Enterprise edition of KrakenD: other gateways ignore it, and {}",
            consequence_of_ignoring(short)
        );
        if NamespaceEffect::of(short) == NamespaceEffect::Passive {
            linter.warn("enterprise-namespace", pointer, message);
        } else if is_protection(short)
            && linter.gateways.has_community_edition
            && linter.is_lenient()
        {
            linter.warn_no_effect(
                pointer,
                &format!("{message}; run this fleet on KrakenD Enterprise"),
            );
        } else {
            let message = format!("{message}; run this fleet on KrakenD Enterprise");
            linter.unsupported_or_warn("enterprise-namespace", pointer, message);
        }
    } else if let Some(place) = place_of_filter(extra, name) {
        let message =
            format!("KrakenD ignores {name:?} here, so nothing is filtered; write {place}");
        linter.warn_no_effect(pointer, &message);
    } else if !synonyms::check_namespace(linter, "unknown-namespace", extra, name)
        && !tls_keys::check_ignored(linter, "unknown-namespace", extra, name)
    {
        let intended = suggest_namespace(linter, name);
        let message = unknown_namespace_message(name, intended, level);
        if matches!(extra.map.get(name), Some(Value::Null | Value::Bool(false))) {
            // Its author has switched it off, so no protection is lost.
            linter.warn("unknown-namespace", pointer, message);
        } else {
            let intended = intended.filter(|known| !is_distant_sibling(name, known));
            let intended = intended.unwrap_or(name);
            warn_ignored(linter, "unknown-namespace", pointer, intended, message);
        }
    }
    protections::check_nested(linter, "unknown-namespace", extra, name);
}

/// Where a field filter belongs, if the unknown namespace `name` is one.
fn place_of_filter(extra: &ConfigObject<'_>, name: &str) -> Option<String> {
    if let Some(filter) = protections::ignored_field_filter(extra, name) {
        return Some(format!("{filter:?} in the backend itself"));
    }
    let mut operations = extra.map[name].as_array()?.iter();
    (name == flatmap::NAME && operations.any(flatmap::is_deletion))
        .then(|| format!("it inside {:?}", proxy::NAMESPACE))
}

/// Whether these are options of `security/http` that reject requests. Its others instruct browsers.
fn restricts_hosts(short: &str, options: &Value) -> bool {
    let is_set = |option| !is_zero_value(&options[option]);
    NamespaceEffect::of(short) == NamespaceEffect::HostPolicy
        && (is_set("allowed_hosts") || is_set("ssl_redirect"))
}

/// Warns of a namespace that the engine has and KrakenD CE ignores. Every fleet is warned of a limit, because a change of engine
/// would drop it unnoticed.
pub fn check_edition(linter: &mut ConfigLinter, extra: &ConfigObject<'_>, name: &str, short: &str) {
    // The service's keys and users protect nothing by themselves.
    let is_declaration = linter.scope.is_service() && short.starts_with("auth/");
    let protects = is_protection(short) && !is_declaration;
    if edition_of(short) == Some(Edition::Embedded) {
        let message = format!("every edition of KrakenD ignores {name:?}");
        let pointer = extra.pointer_to(name);
        if protects {
            linter.report_no_effect(
                AffectedGateways::Krakend,
                "unknown-namespace",
                pointer,
                message,
            );
        } else {
            linter.needs_embedded("unknown-namespace", pointer, message.into());
        }
    } else if is_enterprise(short) && protects && linter.gateways.has_community_edition {
        linter.report_no_effect(
            AffectedGateways::CommunityEdition,
            "enterprise-namespace",
            extra.pointer_to(name),
            ignored_by_community_edition(name),
        );
    } else if is_enterprise(short) && !is_local_limit(short) {
        let message = ignored_by_community_edition(name);
        linter.needs_embedded(
            "enterprise-namespace",
            extra.pointer_to(name),
            message.into(),
        );
    } else if is_enterprise(short) {
        let message = format!(
            "{name:?} works on the embedded gateway and on KrakenD Enterprise; KrakenD CE ignores it, so there {}",
            consequence_of_ignoring(short)
        );
        linter.embedded_only.insert(message.clone());
        linter.warn("enterprise-namespace", extra.pointer_to(name), message);
    }
}

/// Warns about options written under a synonym or their version 2 name, which KrakenD ignores. Returns the pointers of those
/// options.
pub fn check_options(
    linter: &mut ConfigLinter,
    extra: &ConfigObject<'_>,
    name: &str,
    short: &str,
) -> Vec<String> {
    let Some(options) = extra.object(name) else {
        return Vec::new();
    };
    let mut reported = synonyms::check_options(linter, &options, short);
    for (option, value) in options.map {
        let Some(current_name) = old_names::current_option(short, option) else {
            continue;
        };
        let message = format!(
            "{option:?} in {name:?} was renamed to {current_name:?} in version 3; KrakenD ignores the old name"
        );
        let is_lost = !is_zero_value(value) && options.map.get(current_name) != Some(value);
        if is_lost && old_names::is_restricting(current_name) {
            linter.warn_dropped_protection("unknown-option", options.pointer_to(option), &message);
        } else {
            linter.warn("unknown-option", options.pointer_to(option), message);
        }
        reported.push(options.pointer_to(option));
    }
    reported
}

fn unknown_namespace_message(name: &str, intended: Option<&str>, level: &str) -> String {
    if let Some(short) = intended {
        return format!(
            "KrakenD ignores the namespace {name:?} of {level}, so {}; did you mean {short:?}?",
            consequence_of_ignoring(short)
        );
    }
    let names_in_family = names_in_family(name);
    if names_in_family.is_empty() {
        format!(
            "the namespace {name:?} of {level} is unknown: KrakenD ignores it, unless a plugin of yours reads it"
        )
    } else {
        format!(
            "KrakenD ignores the namespace {name:?} of {level}, so {}; known namespaces: {}",
            consequence_of_ignoring(name),
            names_in_family.join(", ")
        )
    }
}

/// Whether two names of one family differ by more than a slip. A harmless suggestion such as
/// `security/http` must not excuse `security/jwt`.
fn is_distant_sibling(name: &str, known: &str) -> bool {
    let family = known.split_inclusive('/').next().unwrap_or_default();
    name.starts_with(family) && strsim::osa_distance(name, known) > 1
}

/// The known namespaces with the same first segment as `name`, each in quotes.
fn names_in_family(name: &str) -> Vec<String> {
    let family = name.split_inclusive('/').next().unwrap_or_default();
    known_names()
        .filter(|known| family.ends_with('/') && known.starts_with(family))
        .map(|known| format!("{known:?}"))
        .collect()
}

/// The short name of the namespace that the author probably intended.
fn suggest_namespace(linter: &mut ConfigLinter, name: &str) -> Option<&'static str> {
    if let Some(current_name) = old_names::current_namespace(name) {
        return Some(current_name);
    }
    // The long names mix `github.com` and `github_com`, which are easily confused.
    let normalize = |name: &str| name.to_lowercase().replace("github_com", "github.com");
    let normalized = normalize(name);
    let other_host = aliases().find(|(_, long)| normalize(long) == normalized);
    if let Some((short, _)) = other_host {
        return Some(short);
    }
    let long = aliases().map(|(_, long)| long);
    let suggestion = linter.did_you_mean("namespaces", name, known_names().chain(long));
    // The linter stops suggesting names at a limit. Past it, still compare with the namespaces that check or limit requests,
    // because a typo in one of those silently disables it.
    let suggestion = suggestion.or_else(|| {
        let protections = PROTECTIONS.iter().copied();
        linter
            .is_suggestion_limit_reached()
            .then(|| did_you_mean(name, protections))?
    });
    if let Some(suggestion) = suggestion {
        return Some(short_namespace(suggestion));
    }
    // The right name in the wrong family, such as `server/cors`.
    let (_, last) = name.rsplit_once('/')?;
    let mut same =
        known_names().filter(|known| known.rsplit_once('/').is_some_and(|it| it.1 == last));
    same.next().filter(|_| same.next().is_none())
}

pub fn known_names() -> impl Iterator<Item = &'static str> {
    let names = NAMESPACES.iter().map(|spec| spec.name);
    names.filter(|name| !name.starts_with("github"))
}

/// Warns if the unknown key `name` is a namespace, possibly misspelt, that was placed next to `extra_config` instead of inside
/// it. Returns whether it warned.
pub fn check_outside_extra_config(
    linter: &mut ConfigLinter,
    object: &ConfigObject<'_>,
    name: &str,
    level: &str,
) -> bool {
    let short = short_namespace(name);
    if !is_known(short) && synonyms::check_namespace(linter, "unknown-key", object, name) {
        return true;
    }
    if !name.contains('/') {
        return false;
    }
    let intended = if is_known(short) {
        Some(short)
    } else {
        suggest_namespace(linter, name)
    };
    let Some(intended) = intended.or(is_protection(short).then_some(short)) else {
        return false;
    };
    let spelling = if intended == short {
        String::new()
    } else {
        format!("; did you mean {intended:?}?")
    };
    let message = format!(
        "{name:?} belongs in the \"extra_config\" of {level}: here KrakenD ignores it, and {}{spelling}",
        consequence_of_ignoring(intended)
    );
    warn_ignored(
        linter,
        "unknown-key",
        object.pointer_to(name),
        intended,
        message,
    );
    true
}

#[cfg(test)]
mod tests;
