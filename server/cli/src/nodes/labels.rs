//! Filters and groups nodes by their labels.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use krakend_api as api;

use crate::hint::hint;

/// Selects nodes by label: `zone=ams` for one value, or `zone` for any value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelSelector {
    key: String,
    value: Option<String>,
}

impl LabelSelector {
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (key, value) = match text.split_once('=') {
            Some((key, value)) => (key, Some(value.to_owned())),
            None => (text, None),
        };
        match key {
            "" => Err("write KEY=VALUE, for example zone=ams, or KEY for any value"),
            key => Ok(Self {
                key: key.into(),
                value,
            }),
        }
    }

    pub fn matches(&self, node: &api::Node) -> bool {
        let found = node.labels.get(&self.key);
        found.is_some_and(|found| self.value.as_ref().is_none_or(|value| value == found))
    }
}

/// Formats a node's labels in the syntax of `--label`, such as `rack=2,zone=ams`. Returns `None` if it has none.
pub fn format_labels(node: &api::Node) -> Option<String> {
    let pairs = node.labels.iter().map(|(key, it)| format!("{key}={it}"));
    (!node.labels.is_empty()).then(|| pairs.collect::<Vec<_>>().join(","))
}

/// Rejects a label key that no node has, because a single group of all nodes would look like a valid result.
pub fn ensure_key_exists(nodes: &[api::Node], key: &str) -> anyhow::Result<()> {
    let keys = nodes.iter().flat_map(|it| it.labels.keys());
    let keys: BTreeSet<_> = keys.map(String::as_str).collect();
    match (keys.contains(key), keys.is_empty()) {
        (true, _) => Ok(()),
        (false, true) => bail!("no node has labels; they are set by `labels:` in its service.yml"),
        (false, false) => bail!("no node has the label {key}{}", hint(key, keys)),
    }
}

/// Groups nodes by the value of label `key`, and gives each group a title. Nodes without the label come last.
pub fn group_by(nodes: &[api::Node], key: &str) -> Vec<(String, Vec<api::Node>)> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for node in nodes {
        let group_key = match node.labels.get(key) {
            Some(value) => (false, format!("{key}={value}")),
            None => (true, format!("without {key}")),
        };
        groups.entry(group_key).or_default().push(node.clone());
    }
    let groups = groups.into_iter();
    groups.map(|((_, title), nodes)| (title, nodes)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support;

    fn nodes() -> Vec<api::Node> {
        let zones = [("a", None), ("b", Some("fra")), ("c", Some("ams"))];
        let nodes = zones.map(|(name, zone)| {
            let mut node = test_support::node(name, name, "active");
            node.labels
                .extend(zone.map(|it| ("zone".into(), it.into())));
            node
        });
        nodes.into()
    }

    #[test]
    fn a_label_is_asked_for_by_its_value_or_by_its_key() {
        let matching = |text| {
            let selector = LabelSelector::parse(text).expect("a label");
            let nodes = nodes().into_iter().filter(|it| selector.matches(it));
            nodes.map(|it| it.name).collect::<String>()
        };
        assert_eq!(
            ["zone=ams", "zone", "zone=am"].map(matching),
            ["c", "bc", ""]
        );
        assert!(LabelSelector::parse("=ams").is_err());
    }

    #[test]
    fn groups_go_by_value_and_a_mistyped_key_is_refused() {
        let titles = group_by(&nodes(), "zone").into_iter().map(|it| it.0);
        assert_eq!(
            titles.collect::<Vec<_>>(),
            ["zone=ams", "zone=fra", "without zone"]
        );
        let error = ensure_key_exists(&nodes(), "zones").expect_err("no such key");
        assert!(error.to_string().ends_with("did you mean zone?"), "{error}");
    }
}
