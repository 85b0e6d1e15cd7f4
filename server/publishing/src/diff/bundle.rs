//! Compares the files and variables of two bundles.

use std::collections::BTreeSet;

use krakend_api::{ChangeKind, ConfigurationChange};
use krakend_bundle::TEAM_SPECS_DIR;
use krakend_bundle::{MANIFEST_KEY, TemplateRecord};
use serde_json::Value;

const SECTIONS: [(&str, &str); 4] = [
    ("files", "file"),
    ("specs", "spec"),
    ("sources", "source"),
    ("variables", "variable"),
];

pub fn compare(old: &Value, new: &Value) -> Vec<ConfigurationChange> {
    let mut changes = Vec::new();
    for (section, label) in SECTIONS {
        let (old, new) = (&old[MANIFEST_KEY][section], &new[MANIFEST_KEY][section]);
        let names = [old, new].into_iter().filter_map(Value::as_object);
        for name in names
            .flat_map(|it| it.keys())
            .filter(|it| *it != TemplateRecord::FILE)
            .collect::<BTreeSet<_>>()
        {
            let describe = |it: &Value| match it.get("bytes") {
                Some(bytes) => format!("{bytes} bytes"),
                None => it.to_string(),
            };
            let (kind, detail) = match (old.get(name), new.get(name)) {
                (Some(old), Some(new)) if old != new => (
                    ChangeKind::Changed,
                    format!("{} → {}", describe(old), describe(new)),
                ),
                (None, Some(new)) => (ChangeKind::Added, format!("{} added", describe(new))),
                // A team's specs run only with its own batch, so their absence is no change.
                (Some(_), None) if name.starts_with(TEAM_SPECS_DIR) => continue,
                (Some(old), None) => (ChangeKind::Removed, format!("{} removed", describe(old))),
                _ => continue,
            };
            changes.push(ConfigurationChange {
                kind,
                subject: format!("{label} {name}"),
                method: None,
                endpoint: None,
                protection: None,
                requests: None,
                callers: None,
                details: vec![detail],
            });
        }
    }
    changes
}
