//! Reports unknown keys in the TLS sections, and mutual TLS settings in places where KrakenD ignores them.

use serde_json::Value;

use super::linter::{ConfigLinter, ConfigObject};
use super::synonyms::normalize;
use crate::config::schema::{ConfigValueType, SERVICE, SectionSchema, TLS};
use crate::config::{did_you_mean, is_zero_value};

const ENABLE_MTLS: &str = "enable_mtls";
const CA_CERTS: &str = "ca_certs";
const DISABLE_SYSTEM_CA_POOL: &str = "disable_system_ca_pool";

/// Parts of the normalized names that other servers give to mutual TLS.
const MTLS_SYNONYMS: [&str; 7] = [
    "clientauth",
    "clientca",
    "mtls",
    "mutual",
    "requirecert",
    "requireclient",
    "verifyclient",
];

/// Checks the keys of `tls`, `client_tls` and the objects in them.
pub fn check_sections(linter: &mut ConfigLinter, root: &ConfigObject<'_>) {
    for name in ["tls", "client_tls"] {
        let kind = SERVICE.key(name).map(|key| key.kind);
        if let (Some(section), Some(ConfigValueType::Object(schema))) = (root.object(name), kind)
            && !section.boolean("disabled")
        {
            check_section(linter, &section, schema);
        }
    }
}

fn check_section(
    linter: &mut ConfigLinter,
    section: &ConfigObject<'_>,
    schema: &'static SectionSchema,
) {
    linter.check_keys(section, schema);
    for key in schema.keys {
        if let ConfigValueType::Objects(inner) = key.kind {
            for item in section.objects(key.name) {
                linter.check_keys(&item, inner);
            }
        }
    }
}

/// Whether the document's port demands client certificates.
pub fn has_mtls(root: &ConfigObject<'_>) -> bool {
    root.object("tls").is_some_and(|it| it.boolean(ENABLE_MTLS))
}

/// Reports the unknown member `name` if it was meant to restrict the certificates that are accepted. Returns whether it was.
pub fn check_ignored(
    linter: &mut ConfigLinter,
    code: &'static str,
    parent: &ConfigObject<'_>,
    name: &str,
) -> bool {
    let Some(value) = parent.map.get(name).filter(|value| !is_zero_value(value)) else {
        return false;
    };
    // The TLS sections exist only at service level. A backend's unknown keys would be about its own connections.
    if !linter.scope.is_service() {
        return false;
    }
    let suggestion = did_you_mean(name, TLS.names());
    let mut members = value.as_object().into_iter().flatten();
    let wraps_mtls = members.any(|(key, value)| key == ENABLE_MTLS && *value == Value::Bool(true));
    let message = if !linter.has_mtls
        && (wraps_mtls || suggestion == Some(ENABLE_MTLS) || is_mtls(name))
    {
        format!(
            "KrakenD ignores {name:?} here, so clients need no certificate; write {ENABLE_MTLS:?}: true in \"tls\", at the top level"
        )
    } else if suggestion == Some(DISABLE_SYSTEM_CA_POOL) && !parent.boolean(DISABLE_SYSTEM_CA_POOL)
    {
        format!(
            "KrakenD ignores {name:?} here, so every public authority is trusted; write {DISABLE_SYSTEM_CA_POOL:?} in \"tls\" or \"client_tls\""
        )
    } else if linter.has_mtls && suggestion == Some(CA_CERTS) && !parent.map.contains_key(CA_CERTS)
    {
        let message = format!(
            "KrakenD ignores {name:?} here, so every public authority is trusted; write {CA_CERTS:?} in \"tls\""
        );
        linter.warn_no_effect(parent.pointer_to(name), &message);
        return true;
    } else {
        return false;
    };
    linter.warn_dropped_protection(code, parent.pointer_to(name), &message);
    true
}

fn is_mtls(name: &str) -> bool {
    let normalized = normalize(name);
    MTLS_SYNONYMS.iter().any(|it| normalized.contains(it))
}
