//! Detects configured plugins that KrakenD fails to load. KrakenD serves without them, and logs that only at debug level or not
//! at all.

use krakend_document::for_each_namespace;
use serde_json::Value;

use super::document::KrakendDocument;
use crate::runtime::ConfigRefusedError;

const MODIFIER: &str = "plugin/req-resp-modifier";

/// The messages that KrakenD logs when it does not use a configured server or client plugin.
const UNUSED_PLUGIN_MESSAGES: [&str; 4] = [
    "No plugins registered for the module",
    "No plugin registered as",
    "Wrong plugin handler type",
    "Error getting the plugin handler",
];
/// The message that KrakenD logs when it adds the modifier plugins of an endpoint or a backend.
const MODIFIER_ADDED_MESSAGE: &str = "[Modifier Plugins] Adding";
/// KrakenD tries to load each file as every kind of plugin, so this message about the other kinds is harmless.
const OTHER_KIND_MESSAGE: &str = "not found in plugin";

/// Refuses a configuration unless all its plugins are in use. `lines` is KrakenD's complete debug output from starting with that
/// configuration.
pub(super) fn check_loaded(
    document: &KrakendDocument,
    lines: &[String],
) -> Result<(), ConfigRefusedError> {
    let unused = lines
        .iter()
        .filter(|line| UNUSED_PLUGIN_MESSAGES.iter().any(|it| line.contains(it)));
    let mut findings: Vec<String> = unused.cloned().collect();
    let modified = configured_names(document, MODIFIER);
    let used = lines
        .iter()
        .filter(|line| line.contains(MODIFIER_ADDED_MESSAGE))
        .count();
    if used < modified.len() {
        let ineffective = modified.len() - used;
        findings.push(format!(
            "{ineffective} of {} sections `{MODIFIER}` have no effect: no plugin is registered under the names there ({})",
            modified.len(),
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

/// Whether the configuration uses any plugin.
pub(super) fn are_configured(document: &KrakendDocument) -> bool {
    ["plugin/http-server", "plugin/http-client", MODIFIER]
        .iter()
        .any(|namespace| !configured_names(document, namespace).is_empty())
}

/// Returns the plugin names of each section under `namespace`, at every level.
fn configured_names(document: &KrakendDocument, namespace: &str) -> Vec<Vec<String>> {
    let mut sections = Vec::<Vec<String>>::new();
    for_each_namespace(document.root(), &mut |name, options| {
        if name == namespace {
            let listed = options["name"].as_array().into_iter().flatten();
            let names = listed.chain([&options["name"]]).filter_map(Value::as_str);
            sections.push(names.map(str::to_owned).collect());
        }
    });
    sections.retain(|names| !names.is_empty());
    sections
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

    /// The output of KrakenD 2.13 when all plugins load.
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
