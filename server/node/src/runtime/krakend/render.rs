//! Renders the configuration file for one KrakenD process, and recovers the source configuration from such a file.

use krakend_document::namespace_mut;
use serde_json::{Map, Value, json};

use super::counters::MetricsSource;
use super::document::KrakendDocument;
use super::front_proxy::tls_termination;
use super::listeners::{self, ExtraListener, METRICS, OPEN_TELEMETRY};
use crate::runtime::ReverseRenderError;

/// KrakenD's idle timeout must exceed that of the front proxy's pool. Otherwise KrakenD could close a connection just as a
/// request is sent on it.
const IDLE_TIMEOUT: &str = "180s";
/// How often the stats page of an old KrakenD resets its latency histograms.
const COLLECTION_TIME: &str = "10s";
/// The name of the Prometheus exporter that the node adds to the user's exporters.
const EXPORTER_NAME: &str = "krakend-node";

/// The configuration file for one KrakenD process, and the ports assigned in it.
pub(crate) struct RenderedConfig {
    pub(crate) bytes: Vec<u8>,
    /// The source and the port from which the process's metrics are scraped.
    pub(crate) counters: Option<(MetricsSource, u16)>,
    /// The configuration's extra listeners, each with its assigned port.
    pub(crate) listeners: Vec<(ExtraListener, u16)>,
}

impl KrakendDocument {
    /// Returns the listeners that the configuration opens besides the gateway's main port.
    pub(crate) fn listeners(&self) -> Vec<ExtraListener> {
        let mut listeners = Vec::new();
        let extra = self.root().get("extra_config").and_then(Value::as_object);
        if let Some(extra) = extra {
            listeners::redirect(&mut extra.clone(), |listener| {
                listeners.push(listener);
                1
            });
        }
        listeners
    }

    /// Returns how many spare ports [`KrakendDocument::render`] needs.
    pub(crate) fn port_count(&self) -> usize {
        self.listeners().len() + 1
    }

    /// Rewrites the configuration for use behind the front proxy. KrakenD listens on loopback, moves its extra listeners to the
    /// spare `ports`, exposes its metrics, and trusts only the front proxy for the client's address.
    pub(crate) fn render(&self, source: Option<MetricsSource>, ports: &[u16]) -> RenderedConfig {
        let mut root = self.root().as_object().cloned().unwrap_or_default();
        root.shift_remove("tls");
        root.insert("listen_ip".into(), json!("127.0.0.1"));
        root.insert("idle_timeout".into(), json!(IDLE_TIMEOUT));
        // The front proxy enforces `read_timeout` with a 408. KrakenD's own timer would race it with a 500.
        root.shift_remove("read_timeout");
        let extra = object_at(&mut root, "extra_config");
        if self.needs_forwarded_proto() {
            tls_termination::trust_forwarded_proto(extra);
        }

        let mut spare = ports.iter().copied();
        let mut listeners = Vec::new();
        listeners::redirect(extra, |listener| {
            let port = spare.next().unwrap_or_default();
            listeners.push((listener, port));
            port
        });
        let metrics_port = spare.next().unwrap_or_default();
        let counters = source.map(|source| match source {
            MetricsSource::Exporter => (source, add_exporter(extra, metrics_port)),
            MetricsSource::StatsPage => (source, add_stats_page(extra, metrics_port, &listeners)),
        });

        if let Some(router) = namespace_or_insert(extra, "router") {
            router.insert("forwarded_by_client_ip".into(), json!(true));
            router.insert(
                "remote_ip_headers".into(),
                json!([super::front_proxy::headers::CLIENT_ADDRESS]),
            );
            router.insert("trusted_proxies".into(), json!(["127.0.0.1"]));
        }

        let mut bytes = serde_json::to_vec_pretty(&root).unwrap_or_default();
        bytes.push(b'\n');
        RenderedConfig {
            bytes,
            counters,
            listeners,
        }
    }
}

/// Adds the node's Prometheus exporter. If the user has exporters too, the data that they receive is unchanged.
fn add_exporter(extra: &mut Map<String, Value>, port: u16) -> u16 {
    let exporter = json!({"name": EXPORTER_NAME, "host": "127.0.0.1", "port": port});
    if let Some(section) = namespace_mut(extra, OPEN_TELEMETRY) {
        let exporters = entry(section, "exporters", json!({}));
        if let Some(exporters) = exporters.as_object_mut()
            && let Some(list) = entry(exporters, "prometheus", json!([])).as_array_mut()
        {
            list.push(exporter);
        }
        return port;
    }
    let disabled =
        json!({"disable_metrics": true, "disable_traces": true, "disable_propagation": true});
    let section = json!({
        "trace_sample_rate": 0,
        "layers": {
            "global": disabled,
            "proxy": disabled,
            "backend": {"metrics": {"disable_stage": false}, "traces": {"disable_stage": true}},
        },
        "exporters": {"prometheus": [exporter]},
    });
    extra.insert(OPEN_TELEMETRY.into(), section);
    port
}

/// Enables the stats page, reusing the user's listener if there is one. Returns its port.
fn add_stats_page(
    extra: &mut Map<String, Value>,
    metrics_port: u16,
    listeners: &[(ExtraListener, u16)],
) -> u16 {
    let user_listener = listeners.iter().find(|(it, _)| it.namespace == METRICS);
    let port = user_listener.map_or(metrics_port, |(_, port)| *port);
    if let Some(metrics) = namespace_or_insert(extra, METRICS) {
        metrics.insert("listen_address".into(), json!(format!("127.0.0.1:{port}")));
        metrics.insert("collection_time".into(), json!(COLLECTION_TIME));
        metrics.insert("endpoint_disabled".into(), json!(false));
        metrics.insert("backend_disabled".into(), json!(false));
    }
    port
}

fn namespace_or_insert<'a>(
    extra: &'a mut Map<String, Value>,
    name: &str,
) -> Option<&'a mut Map<String, Value>> {
    if namespace_mut(extra, name).is_none() {
        extra.insert(name.into(), json!({}));
    }
    namespace_mut(extra, name)
}

fn entry<'a>(section: &'a mut Map<String, Value>, name: &str, default: Value) -> &'a mut Value {
    let existing = section.keys().find(|key| key.eq_ignore_ascii_case(name));
    let key = existing.cloned().unwrap_or_else(|| name.to_owned());
    let slot = section.entry(key).or_insert(Value::Null);
    if slot.is_null() {
        *slot = default;
    }
    slot
}

fn object_at<'a>(root: &'a mut Map<String, Value>, key: &str) -> &'a mut Map<String, Value> {
    let slot = root.entry(key).or_insert_with(|| json!({}));
    if !slot.is_object() {
        *slot = json!({});
    }
    match slot {
        Value::Object(map) => map,
        _ => unreachable!("made an object just above"),
    }
}

/// Recovers the source configuration with a three-way merge: applies to `source` the edits between the file as `rendered` and its
/// `current` content. The node's own changes are the same in both, so they drop out.
pub(super) fn recover_source(
    current: &[u8],
    rendered: &[u8],
    source: &[u8],
) -> Result<Vec<u8>, ReverseRenderError> {
    let value = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).ok();
    let current = value(current).filter(Value::is_object);
    let current = current.ok_or(ReverseRenderError::NotAnObject)?;
    let merged = merge(value(source), value(rendered).as_ref(), Some(&current));
    let mut bytes = serde_json::to_vec_pretty(&merged.unwrap_or_default())?;
    bytes.push(b'\n');
    Ok(bytes)
}

fn merge(
    source: Option<Value>,
    rendered: Option<&Value>,
    current: Option<&Value>,
) -> Option<Value> {
    if rendered == current {
        return source;
    }
    let (Some(Value::Object(before)), Some(Value::Object(after))) = (rendered, current) else {
        return current.cloned();
    };
    let mut merged = match source {
        Some(Value::Object(source)) => source,
        _ => Map::new(),
    };
    let keys = before
        .keys()
        .chain(after.keys().filter(|key| !before.contains_key(*key)));
    for key in keys {
        match merge(merged.get(key).cloned(), before.get(key), after.get(key)) {
            Some(value) => drop(merged.insert(key.clone(), value)),
            None => drop(merged.shift_remove(key)),
        }
    }
    Some(Value::Object(merged))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(bytes: &[u8]) -> Value {
        serde_json::from_slice(bytes).expect("JSON")
    }

    fn render(source: &[u8], counters: MetricsSource) -> RenderedConfig {
        let document = KrakendDocument::parse(source).expect("an object");
        let ports: Vec<u16> = (4001..).take(document.port_count()).collect();
        document.render(Some(counters), &ports)
    }

    #[test]
    fn rendering_moves_the_listeners_and_keeps_the_rest() {
        let source = br#"{"version":3,"name":"n","Read_Timeout":"2s","extra_config":{
            "telemetry/metrics":{"listen_address":":8090","proxy_disabled":true},
            "telemetry/opentelemetry":{"exporters":{"Prometheus":[{"name":"mine","port":9000}]}},
            "router":{"health_path":"/up"}}}"#;
        let rendered = render(source, MetricsSource::Exporter);
        assert_eq!(rendered.counters, Some((MetricsSource::Exporter, 4003)));
        let expected: Vec<_> = rendered
            .listeners
            .iter()
            .map(|(it, port)| (it.port, *port))
            .collect();
        assert_eq!(expected, [(8090, 4001), (9000, 4002)]);
        let file = value(&rendered.bytes);
        let extra = &file["extra_config"];
        assert_eq!(
            extra["telemetry/metrics"],
            json!({"listen_address": "127.0.0.1:4001", "proxy_disabled": true})
        );
        assert_eq!(
            extra["telemetry/opentelemetry"],
            json!({"exporters": {"Prometheus": [
                {"name": "mine", "port": 4002, "host": "127.0.0.1"},
                {"name": EXPORTER_NAME, "port": 4003, "host": "127.0.0.1"}]}})
        );
        assert_eq!(file["name"], "n");
        assert_eq!(file.get("read_timeout"), None);
        assert_eq!(extra["router"]["health_path"], "/up");
        assert_eq!(extra["router"]["trusted_proxies"], json!(["127.0.0.1"]));
    }

    #[test]
    fn an_old_krakend_is_scraped_on_the_user_s_stats_page() {
        let with = br#"{"extra_config":{"github_com/devopsfaith/krakend-metrics":{"collection_time":"1m"}}}"#;
        let rendered = render(with, MetricsSource::StatsPage);
        assert_eq!(rendered.counters, Some((MetricsSource::StatsPage, 4001)));
        assert_eq!(rendered.listeners[0].0.port, 8090);
        let rendered = render(b"{}", MetricsSource::StatsPage);
        assert_eq!(rendered.counters, Some((MetricsSource::StatsPage, 4001)));
        let metrics = &value(&rendered.bytes)["extra_config"]["telemetry/metrics"];
        assert_eq!(metrics["listen_address"], "127.0.0.1:4001");
    }

    #[test]
    fn recovering_the_source_reverts_the_node_s_changes_and_keeps_manual_edits() {
        let sources: [&[u8]; 6] = [
            br#"{"version":3,"name":"n"}"#,
            br#"{"version":3,"tls":{"public_key":"a","private_key":"b"},"extra_config":{"security/http":{"ssl_redirect":true}}}"#,
            br#"{"version":3,"listen_ip":"10.0.0.1","extra_config":{}}"#,
            br#"{"version":3,"extra_config":{"github_com/devopsfaith/krakend-metrics":{"listen_address":":8090","proxy_disabled":true}}}"#,
            br#"{"version":3,"idle_timeout":"5s","read_timeout":"2s","extra_config":{"router":{"health_path":"/up","trusted_proxies":["10.0.0.0/8"]}}}"#,
            br#"{"version":3,"extra_config":{"telemetry/opentelemetry":{"exporters":{"prometheus":[{"name":"mine"}]}}}}"#,
        ];
        for source in sources {
            let rendered = render(source, MetricsSource::Exporter).bytes;
            let recovered = recover_source(&rendered, &rendered, source).expect("JSON");
            assert_eq!(value(&recovered), value(source));
            let mut edited = value(&rendered);
            edited["timeout"] = "9s".into();
            edited["extra_config"]["router"]["auto_options"] = true.into();
            edited.as_object_mut().expect("an object").remove("version");
            let current = serde_json::to_vec(&edited).expect("JSON");
            let recovered = recover_source(&current, &rendered, source).expect("JSON");
            let mut expected = value(source);
            expected["timeout"] = "9s".into();
            expected["extra_config"]["router"]["auto_options"] = true.into();
            expected
                .as_object_mut()
                .expect("an object")
                .remove("version");
            assert_eq!(value(&recovered), expected);
        }
        assert!(recover_source(b"[]", b"{}", b"{}").is_err());
    }
}
