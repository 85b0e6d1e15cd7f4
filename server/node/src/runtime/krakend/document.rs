//! Inspects and adapts a configuration before KrakenD reads it.

use std::collections::HashMap;

use krakend_document::{
    TranslationReport, TranslationTarget, backends, for_each_extra_config, namespace,
    short_namespace, translate,
};
use krakend_gateway::{ClientIpRules, coerce_like_krakend, host_label, url_pattern_label};
use serde_json::{Map, Value};

use super::{counters::backend_names, front_proxy::tls_termination};
use crate::runtime::ConfigRefusedError;

/// KrakenD components that may reject the node's health check or change its response, as an allow-list of hosts does.
const FILTER_NAMESPACES: [&str; 4] = [
    "security/http",
    "security/bot-detector",
    "modifier/lua-endpoint",
    "plugin/http-server",
];
/// KrakenD's logging components. Without them, KrakenD logs everything to standard output.
const LOGGER_NAMESPACES: [&str; 3] = ["telemetry/logging", "telemetry/gelf", "telemetry/logstash"];
/// Backends that take messages from their queue as soon as KrakenD starts.
const CONSUMER_NAMESPACES: [&str; 2] = ["backend/amqp/consumer", "backend/pubsub/subscriber"];

/// The placeholder for a backend's host when KrakenD's metrics do not show which host was called.
const SEVERAL_HOSTS: &str = "(several)";

/// A backend's URL pattern and host, as written in the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BackendName {
    pub(crate) url_pattern: String,
    pub(crate) host: String,
}

/// A parsed KrakenD configuration, with accessors for the settings that the node needs.
#[derive(Debug, Clone)]
pub(crate) struct KrakendDocument {
    /// An object.
    root: Value,
}

impl KrakendDocument {
    /// Parses a configuration that KrakenD's own check accepted.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, ConfigRefusedError> {
        let refuse = |text: String| ConfigRefusedError { text };
        let parsed = serde_json::from_slice::<Value>(bytes);
        let parsed = parsed.map(|value| coerce_like_krakend(&value).into_owned());
        let root = match parsed {
            Ok(root @ Value::Object(_)) => root,
            Ok(_) => return Err(refuse("the configuration is not a JSON object".into())),
            Err(e) => return Err(refuse(format!("the configuration is not JSON: {e}"))),
        };
        Ok(Self { root })
    }

    /// Refuses the embedded gateway's own protections, because KrakenD would serve without them.
    pub(super) fn refuse_ignored_protections(&self) -> Result<(), ConfigRefusedError> {
        let mut ignored = None;
        krakend_document::for_each_namespace(&self.root, &mut |name, _| {
            let spec = krakend_document::NamespaceSpec::find(name);
            ignored = ignored.or(spec.filter(|spec| spec.is_unsafe_on_krakend()));
        });
        let Some(spec) = ignored else {
            return Ok(());
        };
        Err(ConfigRefusedError {
            text: format!(
                "KrakenD ignores {}, and would leave endpoints open: run the embedded gateway (`fleets gateway embedded`, or `gateway: embedded` on this node)",
                spec.name
            ),
        })
    }

    /// Translates the configuration into the syntax of this KrakenD release.
    pub(super) fn translated_for(
        &self,
        release: &str,
    ) -> Result<(Self, TranslationReport), ConfigRefusedError> {
        let mut root = self.root.clone();
        let translation =
            translate(&mut root, TranslationTarget::from_release(release)).map_err(|error| {
                ConfigRefusedError {
                    text: format!(
                        "the configuration cannot be translated for KrakenD {release}: {error}"
                    ),
                }
            })?;
        Ok((Self { root }, translation))
    }

    pub(super) fn root(&self) -> &Value {
        &self.root
    }

    /// Returns a copy for a trial process, which logs at debug level, only to the node, and consumes no queue messages.
    pub(super) fn for_trial(&self) -> Self {
        let mut root = self.root.clone();
        if let Some(members) = root.as_object_mut() {
            members.shift_remove("async_agent");
        }
        for_each_extra_config(&mut root, &mut |_, extra| {
            extra.retain(|name, _| {
                let name = short_namespace(name);
                !LOGGER_NAMESPACES.contains(&name) && !CONSUMER_NAMESPACES.contains(&name)
            });
        });
        Self { root }
    }

    /// Returns the path of KrakenD's health check, or `None` if it is disabled.
    pub(crate) fn health_path(&self) -> Option<String> {
        let router = self.router();
        let disabled = router.and_then(|r| r.get("disable_health"));
        if disabled.and_then(Value::as_bool) == Some(true) {
            return None;
        }
        let path = router
            .and_then(|r| r.get("health_path"))
            .and_then(Value::as_str);
        Some(krakend_gateway::health_route(
            path.filter(|it| !it.is_empty()).unwrap_or("/__health"),
        ))
    }

    /// Whether the health check must return 200. Otherwise any response shows that KrakenD is serving.
    pub(crate) fn expects_health_200(&self) -> bool {
        let filtered = FILTER_NAMESPACES
            .iter()
            .any(|name| namespace(&self.root, name).is_some());
        !filtered && self.health_path().is_some()
    }

    /// Returns the configured rules for determining the client's address. The front proxy applies them and passes the result to
    /// KrakenD, which sends it to backends as the only address in `X-Forwarded-For`.
    pub(crate) fn client_ip_rules(&self) -> ClientIpRules {
        let rules = self.router().map(ClientIpRules::read).unwrap_or_default();
        match self.root.as_object() {
            Some(root) => rules.with_node_setting(root),
            None => rules,
        }
    }

    /// Whether KrakenD needs `X-Forwarded-Proto` to know that the front proxy terminated TLS.
    pub(crate) fn needs_forwarded_proto(&self) -> bool {
        tls_termination::needs_forwarded_proto(&self.root)
    }

    /// Maps each backend's keys in KrakenD's metrics to its configured pattern and host. Secrets are redacted, because more
    /// people can read statistics than configurations. If KrakenD counts several hosts under one key, the host is a placeholder.
    pub(crate) fn backend_names(&self) -> HashMap<String, BackendName> {
        let mut names: HashMap<String, BackendName> = HashMap::new();
        for (parent, backend) in self.backends() {
            let Some(pattern) = backend.get("url_pattern").and_then(Value::as_str) else {
                continue;
            };
            let text = |key: &str| parent.get(key).and_then(Value::as_str).unwrap_or_default();
            let host = host_label(&self.host_of(backend));
            for name in backend_names(text("method"), text("endpoint"), pattern) {
                let entry = names.entry(name).or_insert_with(|| BackendName {
                    url_pattern: url_pattern_label(pattern),
                    host: host.clone(),
                });
                if entry.host != host {
                    entry.host = SEVERAL_HOSTS.to_owned();
                }
            }
        }
        names
    }

    /// Iterates over all backends, each paired with its endpoint or async agent.
    pub(super) fn backends(&self) -> impl Iterator<Item = (&Value, &Value)> {
        let lists = ["endpoints", "async_agent"].map(|key| self.root.get(key));
        let lists = lists.into_iter().flatten().filter_map(Value::as_array);
        lists
            .flatten()
            .flat_map(|parent| backends(parent).map(move |backend| (parent, backend)))
    }

    /// Returns the base URLs of a backend's hosts.
    pub(super) fn hosts_of(&self, backend: &Value) -> Vec<String> {
        let own = backend
            .get("host")
            .and_then(Value::as_array)
            .filter(|it| !it.is_empty());
        let hosts = own.or_else(|| self.root.get("host").and_then(Value::as_array));
        let hosts = hosts.into_iter().flatten().filter_map(Value::as_str);
        let with_scheme = |host: &str| {
            let scheme = if host.contains("://") { "" } else { "http://" };
            format!("{scheme}{}", host.trim_end_matches('/'))
        };
        hosts.map(with_scheme).collect()
    }

    fn host_of(&self, backend: &Value) -> String {
        match self.hosts_of(backend).as_slice() {
            [] => String::new(),
            [host] => host.clone(),
            _ => SEVERAL_HOSTS.to_owned(),
        }
    }

    fn router(&self) -> Option<&Map<String, Value>> {
        namespace(&self.root, "router")?.as_object()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trial_takes_no_messages_from_the_gateway_that_serves() {
        let source = br#"{"async_agent":[{"name":"a"}],"endpoints":[{"endpoint":"/e","backend":[
            {"extra_config":{"backend/amqp/consumer":{"name":"q"},"qos/http-cache":{}}}]}]}"#;
        let trial = KrakendDocument::parse(source)
            .expect("an object")
            .for_trial();
        let trial = serde_json::to_string(trial.root()).expect("JSON");
        assert!(!trial.contains("async_agent") && !trial.contains("amqp"));
        assert!(trial.contains("qos/http-cache"), "{trial}");
    }

    #[test]
    fn backend_names_lead_back_to_pattern_and_host_as_written_without_their_secrets() {
        let source = br#"{"host":["h:1"],"endpoints":[{"endpoint":"/e/{id}","backend":[
            {"url_pattern":"/a/{id}/b.{ext}"},
            {"url_pattern":"c","host":["http://x/"]},
            {"url_pattern":"/d?api_key=x1","host":["http://me:x2@z"]}]},
            {"endpoint":"/f","method":"POST","backend":[{"url_pattern":"/c","host":["http://y"]}]}]}"#;
        let names = KrakendDocument::parse(source)
            .expect("an object")
            .backend_names();
        let name = |key: &str| (names[key].url_pattern.as_str(), names[key].host.as_str());
        assert_eq!(
            name("get /e/:id /a/:id/b.:ext"),
            ("/a/{id}/b.{ext}", "http://h:1")
        );
        assert_eq!(name("get /e/:id /c"), ("c", "http://x"));
        assert_eq!(name("post /f /c"), ("/c", "http://y"));
        assert_eq!(name("/c"), ("c", "(several)"));
        assert_eq!(
            name("/d?api_key=x1"),
            ("/d?api_key=(hidden secret)", "http://(hidden secret)@z")
        );
    }
}
