//! The file that one KrakenD process runs from, and the way back to the configuration that it stands for.

use serde_json::{Map, Value, json};

use super::counters::Source;
use super::document::{Document, ROUTER};
use super::door::secure;
use super::listeners::{self, Listener, METRICS, OPEN_TELEMETRY};

/// Longer than the front door keeps its connections: else KrakenD could close one just as a request goes out on it.
const IDLE_TIMEOUT: &str = "180s";
/// How often the page of an old KrakenD starts its latency histograms anew.
const COLLECTION_TIME: &str = "10s";
/// The node's own exporter among the user's.
const EXPORTER: &str = "krakend-node";

/// See the module.
pub(crate) struct Rendered {
    pub(crate) bytes: Vec<u8>,
    /// Where it tells what it counts.
    pub(crate) counters: Option<(Source, u16)>,
    /// The configuration's own listeners, and where they are.
    pub(crate) listeners: Vec<(Listener, u16)>,
}

impl Document {
    /// What it opens beside the gateway's own port.
    pub(crate) fn listeners(&self) -> Vec<Listener> {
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

    /// How many spare ports [`Document::render`] takes.
    pub(crate) fn ports(&self) -> usize {
        self.listeners().len() + 1
    }

    /// KrakenD listens on loopback behind the front door, everything else on the spare `ports`; it shows its counters, and
    /// takes the client's address from the front door alone.
    pub(crate) fn render(&self, source: Option<Source>, ports: &[u16]) -> Rendered {
        let mut root = self.root().clone();
        secure::render(&mut root);
        root.insert("listen_ip".into(), json!("127.0.0.1"));
        root.insert("idle_timeout".into(), json!(IDLE_TIMEOUT));
        let extra = object_at(&mut root, "extra_config");

        let mut spare = ports.iter().copied();
        let mut listeners = Vec::new();
        listeners::redirect(extra, |listener| {
            let port = spare.next().unwrap_or_default();
            listeners.push((listener, port));
            port
        });
        let own = spare.next().unwrap_or_default();
        let counters = source.map(|source| match source {
            Source::Exporter => (source, add_exporter(extra, own)),
            Source::Page => (source, add_page(extra, own, &listeners)),
        });

        for router in under(extra, &ROUTER) {
            router.insert("forwarded_by_client_ip".into(), json!(true));
            router.insert(
                "remote_ip_headers".into(),
                json!([super::door::headers::CLIENT_ADDRESS]),
            );
            router.insert("trusted_proxies".into(), json!(["127.0.0.1"]));
        }

        let mut bytes = serde_json::to_vec_pretty(&root).unwrap_or_default();
        bytes.push(b'\n');
        Rendered {
            bytes,
            counters,
            listeners,
        }
    }
}

/// Beside the user's exporters, where there are some: what they get stays as it is.
fn add_exporter(extra: &mut Map<String, Value>, port: u16) -> u16 {
    let exporter = json!({"name": EXPORTER, "host": "127.0.0.1", "port": port});
    if let Some(section) = extra.get_mut(OPEN_TELEMETRY).and_then(Value::as_object_mut) {
        let exporters = entry(section, "exporters", json!({}));
        if let Some(exporters) = exporters.as_object_mut()
            && let Some(list) = entry(exporters, "prometheus", json!([])).as_array_mut()
        {
            list.push(exporter);
        }
        return port;
    }
    let nothing =
        json!({"disable_metrics": true, "disable_traces": true, "disable_propagation": true});
    let section = json!({
        "trace_sample_rate": 0,
        "layers": {
            "global": nothing,
            "proxy": nothing,
            "backend": {"metrics": {"disable_stage": false}, "traces": {"disable_stage": true}},
        },
        "exporters": {"prometheus": [exporter]},
    });
    extra.insert(OPEN_TELEMETRY.into(), section);
    port
}

/// The user's page, or one of the node's own.
fn add_page(extra: &mut Map<String, Value>, own: u16, listeners: &[(Listener, u16)]) -> u16 {
    let users = listeners.iter().find(|(it, _)| it.namespace == METRICS[0]);
    let port = users.map_or(own, |(_, port)| *port);
    for metrics in under(extra, &METRICS) {
        metrics.insert("listen_address".into(), json!(format!("127.0.0.1:{port}")));
        metrics.insert("collection_time".into(), json!(COLLECTION_TIME));
        metrics.insert("endpoint_disabled".into(), json!(false));
        metrics.insert("backend_disabled".into(), json!(false));
    }
    port
}

/// What stands under any of a namespace's names; an empty section where there is none.
fn under<'a>(
    extra: &'a mut Map<String, Value>,
    names: &[&str],
) -> impl Iterator<Item = &'a mut Map<String, Value>> {
    if !names
        .iter()
        .any(|name| extra.get(*name).is_some_and(Value::is_object))
    {
        extra.insert(names[0].into(), json!({}));
    }
    let named = extra
        .iter_mut()
        .filter(|(name, _)| names.contains(&name.as_str()));
    named.filter_map(|(_, section)| section.as_object_mut())
}

fn entry<'a>(section: &'a mut Map<String, Value>, name: &str, missing: Value) -> &'a mut Value {
    let known = section.keys().find(|key| key.eq_ignore_ascii_case(name));
    let key = known.cloned().unwrap_or_else(|| name.to_owned());
    let slot = section.entry(key).or_insert(Value::Null);
    if slot.is_null() {
        *slot = missing;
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

/// The configuration that a gateway's file stands for: `source`, and whatever somebody has changed in `found` since the file
/// was `rendered` from it. What the node itself wrote differs in neither.
pub(super) fn unrender(found: &[u8], rendered: &[u8], source: &[u8]) -> Result<Vec<u8>, String> {
    let value = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).ok();
    let found = value(found).filter(Value::is_object);
    let found = found.ok_or("the gateway's file is not a JSON object")?;
    let merged = merge(value(source), value(rendered).as_ref(), Some(&found));
    let mut bytes =
        serde_json::to_vec_pretty(&merged.unwrap_or_default()).map_err(|e| e.to_string())?;
    bytes.push(b'\n');
    Ok(bytes)
}

fn merge(source: Option<Value>, rendered: Option<&Value>, found: Option<&Value>) -> Option<Value> {
    if rendered == found {
        return source;
    }
    let (Some(Value::Object(before)), Some(Value::Object(now))) = (rendered, found) else {
        return found.cloned();
    };
    let mut merged = match source {
        Some(Value::Object(source)) => source,
        _ => Map::new(),
    };
    let keys = before
        .keys()
        .chain(now.keys().filter(|key| !before.contains_key(*key)));
    for key in keys {
        match merge(merged.get(key).cloned(), before.get(key), now.get(key)) {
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

    fn render(source: &[u8], counters: Source) -> Rendered {
        let document = Document::parse(source).expect("an object");
        let ports: Vec<u16> = (4001..).take(document.ports()).collect();
        document.render(Some(counters), &ports)
    }

    #[test]
    fn rendering_moves_the_listeners_and_keeps_the_rest() {
        let source = br#"{"version":3,"name":"n","extra_config":{
            "telemetry/metrics":{"listen_address":":8090","proxy_disabled":true},
            "telemetry/opentelemetry":{"exporters":{"Prometheus":[{"name":"mine","port":9000}]}},
            "router":{"health_path":"/up"}}}"#;
        let rendered = render(source, Source::Exporter);
        assert_eq!(rendered.counters, Some((Source::Exporter, 4003)));
        let wanted: Vec<_> = rendered
            .listeners
            .iter()
            .map(|(it, port)| (it.port, *port))
            .collect();
        assert_eq!(wanted, [(8090, 4001), (9000, 4002)]);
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
                {"name": EXPORTER, "port": 4003, "host": "127.0.0.1"}]}})
        );
        assert_eq!(file["name"], "n");
        assert_eq!(extra["router"]["health_path"], "/up");
        assert_eq!(extra["router"]["trusted_proxies"], json!(["127.0.0.1"]));
    }

    #[test]
    fn an_old_krakend_shows_its_page_where_the_user_s_is() {
        let with = br#"{"extra_config":{"github_com/devopsfaith/krakend-metrics":{"collection_time":"1m"}}}"#;
        let rendered = render(with, Source::Page);
        assert_eq!(rendered.counters, Some((Source::Page, 4001)));
        assert_eq!(rendered.listeners[0].0.port, 8090);
        let rendered = render(b"{}", Source::Page);
        assert_eq!(rendered.counters, Some((Source::Page, 4001)));
        let metrics = &value(&rendered.bytes)["extra_config"]["telemetry/metrics"];
        assert_eq!(metrics["listen_address"], "127.0.0.1:4001");
    }

    #[test]
    fn what_the_node_wrote_into_a_file_is_taken_back_and_what_somebody_changed_stays() {
        let sources: [&[u8]; 6] = [
            br#"{"version":3,"name":"n"}"#,
            br#"{"version":3,"tls":{"public_key":"a","private_key":"b"},"extra_config":{"security/http":{"ssl_redirect":true}}}"#,
            br#"{"version":3,"listen_ip":"10.0.0.1","extra_config":{}}"#,
            br#"{"version":3,"extra_config":{"github_com/devopsfaith/krakend-metrics":{"listen_address":":8090","proxy_disabled":true}}}"#,
            br#"{"version":3,"idle_timeout":"5s","extra_config":{"router":{"health_path":"/up","trusted_proxies":["10.0.0.0/8"]}}}"#,
            br#"{"version":3,"extra_config":{"telemetry/opentelemetry":{"exporters":{"prometheus":[{"name":"mine"}]}}}}"#,
        ];
        for source in sources {
            let rendered = render(source, Source::Exporter).bytes;
            let back = unrender(&rendered, &rendered, source).expect("JSON");
            assert_eq!(value(&back), value(source));
            let mut edited = value(&rendered);
            edited["timeout"] = "9s".into();
            edited["extra_config"]["router"]["auto_options"] = true.into();
            edited.as_object_mut().expect("an object").remove("version");
            let found = serde_json::to_vec(&edited).expect("JSON");
            let back = unrender(&found, &rendered, source).expect("JSON");
            let mut wanted = value(source);
            wanted["timeout"] = "9s".into();
            wanted["extra_config"]["router"]["auto_options"] = true.into();
            wanted.as_object_mut().expect("an object").remove("version");
            assert_eq!(value(&back), wanted);
        }
        assert!(unrender(b"[]", b"{}", b"{}").is_err());
    }
}
