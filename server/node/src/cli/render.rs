//! Renders the output of `krakend-node status` and `krakend-node members` as human-readable text.

use serde_json::Value;

use crate::lease::format_duration;

/// Renders the status with one line for each property, omitting those that do not apply.
pub fn status(status: &Value) -> String {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let id = text(&status["node_id"]).map_or(String::new(), |id| format!(" (krakend_{id})"));
    let fleet = text(&status["fleet"]).map_or(String::new(), |fleet| format!(", in fleet {fleet}"));
    let gateway = &status["gateway"];
    let mut lines = vec![
        format!("Node        {}{id}{fleet}", plain_text(&status["name"])),
        format!("State       {}", state(status)),
        format!("Mode        {}", mode(status)),
        format!("Serves      {}", served_config(status)),
        format!(
            "Gateway     {} {} at {}",
            plain_text(&gateway["kind"]),
            plain_text(&gateway["version"]),
            plain_text(&gateway["address"])
        ),
    ];
    let mut add = |name: &str, text: Option<String>| {
        lines.extend(text.map(|text| format!("{name:<12}{text}")));
    };
    add("Labels", labels(&status["labels"]));
    let refusal = &status["refusal"];
    add(
        "Refuses",
        text(&refusal["text"]).map(|message| format!("v{}: {message}", refusal["number"])),
    );
    add("Trouble", text(&status["message"]));
    let lease = &status["lease"];
    add(
        "Lease",
        lease["remaining_ms"]
            .as_u64()
            .map(format_duration)
            .map(|remaining| {
                let (level, max_nodes) = (plain_text(&lease["level"]), &lease["max_nodes"]);
                let features = features(&status["limits"]);
                format!("{remaining} left; level {level}, at most {max_nodes} nodes{features}")
            }),
    );
    let waiting = status["samples_waiting"].as_u64().filter(|it| *it > 0);
    add(
        "Statistics",
        waiting.map(|count| format!("{count} samples wait for a manager")),
    );
    add(
        "Program",
        Some(format!("krakend-node {}", plain_text(&status["version"]))),
    );
    lines.join("\n")
}

/// Renders one line for each member, or the reason why the node is not in a cluster.
pub fn members(response: &Value) -> String {
    if let Some(reason) = response["free_version"]["reason"].as_str() {
        return format!("This node is not in a cluster: {reason}.");
    }
    let members = response["members"].as_array().filter(|it| !it.is_empty());
    let Some(members) = members else {
        return "This node is not in a cluster: it has not joined yet, or its settings have no `seed`."
            .into();
    };
    let mut lines = vec![format!("{:<38}{:<9}{:<23}STATE", "ID", "ROLE", "ADDRESS")];
    for member in members {
        let [id, role, address, state] =
            ["id", "role", "address", "state"].map(|key| plain_text(&member[key]));
        let mark = if member["self"] == true {
            " (this node)"
        } else {
            ""
        };
        lines.push(format!("{id:<38}{role:<9}{address:<23}{state}{mark}"));
    }
    lines.join("\n")
}

fn labels(labels: &Value) -> Option<String> {
    let labels = labels.as_object().filter(|it| !it.is_empty())?.iter();
    let labels = labels.map(|(key, value)| format!("{key}={}", plain_text(value)));
    Some(labels.collect::<Vec<_>>().join(", "))
}

/// Lists the licensed features by the display names that the licence's issuer chose.
fn features(limits: &Value) -> String {
    let names = limits["features"].as_array().into_iter().flatten();
    names
        .map(|name| format!(", {}", plain_text(name)))
        .collect()
}

fn state(status: &Value) -> String {
    let state = plain_text(&status["state"]);
    let Some(manager) = status["manager"].as_str() else {
        return state;
    };
    let line = format!(
        "{state}: the manager at {manager} leads, term {}",
        status["term"]
    );
    match status["relayed_by"].as_str() {
        Some(follower) => format!("{line}; {follower} relays the session"),
        None => line,
    }
}

/// Renders the mode: `cluster`, `standalone`, or `free` with its reason.
fn mode(status: &Value) -> String {
    let mode = plain_text(&status["mode"]);
    let free = &status["free_version"];
    let since = free["since"]
        .as_str()
        .map_or(String::new(), |at| format!(", since {at}"));
    match free["reason"].as_str() {
        Some(reason) => format!("{mode}: {reason}{since}"),
        None => mode,
    }
}

fn served_config(status: &Value) -> String {
    let ready = status["ready"] == true;
    let mut text = match status["applied"]["number"].as_u64() {
        Some(number) => format!("v{number}"),
        None if ready => "the local configuration".into(),
        None if status["refusal"].is_object() => "nothing, because of the refusal below".into(),
        None => "no configuration yet".into(),
    };
    if !ready {
        text.push_str(", not ready");
    }
    if status["draining"] == true {
        text.push_str(", draining: no new traffic");
    }
    text
}

pub fn plain_text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_status_is_rendered_for_a_joined_and_a_disconnected_node() {
        let mut node = json!({
            "node_id": "9e45e7ca", "name": "gw-1", "fleet": "default", "version": "0.1.0",
            "state": "joined", "message": null, "manager": "m:7000", "term": 3, "ready": true,
            "draining": true, "gateway": {"kind": "embedded", "version": "v", "address": "a:8080"},
            "applied": {"number": 6}, "labels": {}, "refusal": null, "mode": "cluster", "free_version": null,
            "lease": {"level": "business", "max_nodes": 9, "remaining_ms": 90_000}, "samples_waiting": 0,
            "limits": {"features": ["support"]},
        });
        assert_eq!(
            status(&node),
            "Node        gw-1 (krakend_9e45e7ca), in fleet default\n\
             State       joined: the manager at m:7000 leads, term 3\n\
             Mode        cluster\n\
             Serves      v6, draining: no new traffic\n\
             Gateway     embedded v at a:8080\n\
             Lease       1 min 30 s left; level business, at most 9 nodes, support\n\
             Program     krakend-node 0.1.0"
        );
        node["relayed_by"] = "m2".into();
        assert!(status(&node).contains("term 3; m2 relays the session\n"));
        node["manager"] = Value::Null;
        node["message"] = "nobody is reached".into();
        node["mode"] = "free".into();
        node["free_version"] = json!({"reason": "the lease has ended", "since": "t"});
        node["samples_waiting"] = 4.into();
        node["labels"] = json!({"rack": "12", "zone": "ams"});
        let lost = status(&node);
        for line in [
            "Mode        free: the lease has ended, since t",
            "Labels      rack=12, zone=ams",
            "Trouble     nobody is reached",
            "Statistics  4 samples wait for a manager",
        ] {
            assert!(lost.lines().any(|it| it == line), "{lost}");
        }
    }
}
