//! Plugins that a configuration names and KrakenD does not find: it serves on without them, and says so at debug level or
//! not at all.

use serde_json::Value;

use super::document::KrakendDocument;
use crate::runtime::ConfigRefusedError;

const SERVER_NAMESPACES: [&str; 2] = [
    "plugin/http-server",
    "github_com/devopsfaith/krakend/transport/http/server/handler",
];
const CLIENT_NAMESPACES: [&str; 2] = [
    "plugin/http-client",
    "github.com/devopsfaith/krakend/transport/http/client/executor",
];
const MODIFIER_NAMESPACES: [&str; 2] = [
    "plugin/req-resp-modifier",
    "github.com/devopsfaith/krakend/proxy/plugin",
];

/// What KrakenD writes about a named server or client plugin that it does not use.
const UNUSED_PLUGIN_MESSAGES: [&str; 4] = [
    "No plugins registered for the module",
    "No plugin registered as",
    "Wrong plugin handler type",
    "Error getting the plugin handler",
];
/// What it writes about an endpoint's or backend's modifiers that it uses.
const MODIFIER_ADDED_MESSAGE: &str = "[Modifier Plugins] Adding";
/// Each file is tried as each kind of plugin; that it is none of the other kinds is no fault.
const OTHER_KIND_MESSAGE: &str = "not found in plugin";

/// Refuses a configuration whose plugins are not all in use; `lines` is all that KrakenD wrote at debug level while it
/// started from it.
pub(super) fn check_loaded(
    document: &KrakendDocument,
    lines: &[String],
) -> Result<(), ConfigRefusedError> {
    let unused = lines
        .iter()
        .filter(|line| UNUSED_PLUGIN_MESSAGES.iter().any(|it| line.contains(it)));
    let mut findings: Vec<String> = unused.cloned().collect();
    let modified = configured_names(document, &MODIFIER_NAMESPACES);
    let used = lines
        .iter()
        .filter(|line| line.contains(MODIFIER_ADDED_MESSAGE))
        .count();
    if used < modified.len() {
        let ineffective = modified.len() - used;
        findings.push(format!(
            "{ineffective} of {} sections `{}` have no effect: no plugin is registered under the names there ({})",
            modified.len(),
            MODIFIER_NAMESPACES[0],
            distinct(modified).join(", ")
        ));
    }
    if findings.is_empty() {
        return Ok(());
    }
    let broken = |line: &&String| line.contains("Plugin] plugin #");
    let broken = lines
        .iter()
        .filter(broken)
        .filter(|line| !line.contains(OTHER_KIND_MESSAGE));
    findings.extend(broken.cloned());
    let findings = findings.join("\n");
    Err(ConfigRefusedError {
        text: format!(
            "a plugin that the configuration names does not load, and KrakenD would serve without it:\n{findings}"
        ),
    })
}

/// Whether it names any.
pub(super) fn are_configured(document: &KrakendDocument) -> bool {
    [&SERVER_NAMESPACES, &CLIENT_NAMESPACES, &MODIFIER_NAMESPACES]
        .iter()
        .any(|names| !configured_names(document, *names).is_empty())
}

/// The names in each section of a kind, wherever it stands.
fn configured_names(document: &KrakendDocument, namespaces: &[&str]) -> Vec<Vec<String>> {
    let root = document.root().get("extra_config");
    let endpoints = document.root().get("endpoints").and_then(Value::as_array);
    let endpoints = endpoints.into_iter().flatten();
    let backends = document.backends().map(|(_, backend)| backend);
    let extras = endpoints
        .chain(backends)
        .filter_map(|it| it.get("extra_config"));
    let sections = root.into_iter().chain(extras).filter_map(|extra| {
        let section = namespaces.iter().find_map(|name| extra.get(*name))?;
        let names = match section.get("name")? {
            Value::Array(names) => names.iter().filter_map(Value::as_str).collect(),
            Value::String(name) => vec![name.as_str()],
            _ => vec![],
        };
        Some(names.into_iter().map(str::to_owned).collect::<Vec<_>>())
    });
    sections.filter(|names| !names.is_empty()).collect()
}

fn distinct(names: Vec<Vec<String>>) -> Vec<String> {
    let mut names = names.concat();
    names.sort();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOCUMENT: &[u8] = br#"{
        "extra_config": {"plugin/http-server": {"name": ["gate"]}},
        "endpoints": [{"extra_config": {"plugin/req-resp-modifier": {"name": ["shape"]}},
            "backend": [{"extra_config": {"plugin/http-client": {"name": "caller"}}}]}]}"#;

    /// As KrakenD 2.13 writes them.
    const SUCCESS_OUTPUT: &str = r#"KRAKEND DEBUG: [SERVICE: Executor Plugin] plugin #1 (gate.so): plugin: symbol ClientRegisterer not found in plugin gate
KRAKEND INFO: [SERVICE: Handler Plugin] Total plugins loaded: 1
KRAKEND DEBUG: [ENDPOINT: /a][Modifier Plugins] Adding 1 request and 0 response modifiers
KRAKEND DEBUG: [BACKEND: GET /a -> /b] Injecting plugin caller
KRAKEND INFO: [PLUGIN: Server] Injecting plugin gate"#;

    fn check_output(text: &str) -> Result<(), String> {
        let document = KrakendDocument::parse(DOCUMENT).expect("an object");
        assert!(are_configured(&document));
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        check_loaded(&document, &lines).map_err(|refusal| refusal.text)
    }

    #[test]
    fn a_named_plugin_that_is_not_in_use_is_refused_with_krakend_s_reason() {
        assert_eq!(check_output(SUCCESS_OUTPUT), Ok(()));
        let broken = r#"KRAKEND DEBUG: [SERVICE: Executor Plugin] plugin #0 (caller.so): plugin.Open("caller.so"): plugin was built with a different version of package fmt"#;
        let lost =
            SUCCESS_OUTPUT.replace("Injecting plugin caller", "No plugin registered as caller");
        let text = check_output(&format!("{broken}\n{lost}")).expect_err("refused");
        assert!(text.contains("No plugin registered as caller"), "{text}");
        assert!(
            text.contains("a different version of package fmt"),
            "{text}"
        );
        assert!(!text.contains("symbol ClientRegisterer"), "{text}");
        let silent = SUCCESS_OUTPUT.replace("[Modifier Plugins] Adding", "");
        let text = check_output(&silent).expect_err("refused");
        assert!(
            text.contains("1 of 1") && text.contains("(shape)"),
            "{text}"
        );
    }

    #[test]
    fn a_configuration_without_plugins_needs_no_trial() {
        let document =
            KrakendDocument::parse(br#"{"endpoints": [{"backend": [{}]}]}"#).expect("an object");
        assert!(!are_configured(&document));
    }
}
