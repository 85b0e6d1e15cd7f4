//! A protection that a change takes away. No description quotes an option's value, which may be a secret.

use serde_json::Value;

use crate::protection::{is_set, listed_fields, losses, paired_backends};
use crate::{NamespaceSpec, namespace, namespaces_of};

const SHADOW_MODE: &str = "shadow_mode";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtectionLoss<'v> {
    /// A namespace or a key, or one restricting option of it.
    Setting {
        name: &'v str,
        option: Option<&'static str>,
    },
    /// An added option that admits more requests.
    Lifted {
        name: &'v str,
        option: &'static str,
    },
    DeletedField(&'v str),
    DeniedField(&'v str),
}

impl<'v> ProtectionLoss<'v> {
    /// The losses of a service or an endpoint, and of its backends. Denied fields are named one by one, unless an `allow`
    /// now hides them.
    pub fn between(old: &'v Value, new: &'v Value) -> Vec<Self> {
        let backends = paired_backends(old, new).into_iter();
        let backends = backends.map(|(_, old, new)| (old, new));
        let mut found = Vec::new();
        for (old, new) in [(old, new)].into_iter().chain(backends) {
            found.extend(Self::switched_off(old, new));
            for loss in losses(old, new) {
                if loss.is_corrected_spelling(old, new) {
                    continue;
                }
                let Self::Setting { name: "deny", .. } = loss else {
                    found.push(loss);
                    continue;
                };
                let allowed = listed_fields(new, "allow");
                let root = |field: &'v str| field.split('.').next();
                let exposed = listed_fields(old, "deny").into_iter().filter(|field| {
                    allowed.is_empty() || allowed.iter().any(|other| root(other) == root(field))
                });
                found.extend(exposed.map(Self::DeniedField));
            }
        }
        found
    }

    /// Whether an unknown namespace has given its options to a known one, as the check advises.
    fn is_corrected_spelling(self, old: &Value, new: &Value) -> bool {
        let Self::Setting { name, option: None } = self else {
            return false;
        };
        let Some(options) = namespace(old, name) else {
            return false;
        };
        NamespaceSpec::find(name).is_none()
            && namespaces_of(new).into_iter().any(|(added, same)| {
                same == options
                    && NamespaceSpec::find(added).is_some()
                    && namespace(old, added).is_none()
            })
    }

    /// The namespaces that stay, but lose a list of rules, or only count what they would reject.
    fn switched_off(old: &'v Value, new: &'v Value) -> Vec<Self> {
        let mut found = Vec::new();
        for (name, before) in namespaces_of(old) {
            let Some(after) = namespace(new, name).filter(|after| is_set(after)) else {
                continue;
            };
            for option in NamespaceSpec::find(name).map_or(&[][..], |spec| spec.rule_options) {
                if is_set(&before[option]) && !is_set(&after[option]) {
                    let option = Some(*option);
                    found.push(Self::Setting { name, option });
                }
            }
            if is_set(&after[SHADOW_MODE]) && !is_set(&before[SHADOW_MODE]) {
                let option = SHADOW_MODE;
                found.push(Self::Lifted { name, option });
            }
        }
        found
    }

    /// A noun phrase, such as `"roles" in "auth/validator" of endpoint GET /a`.
    pub(crate) fn at(self, location: &str) -> String {
        match self {
            Self::Setting { name, option: None } => format!("{name:?} of {location}"),
            Self::Setting {
                name,
                option: Some(option),
            } => format!("{option:?} in {name:?} of {location}"),
            Self::Lifted { name, option } => {
                format!("the restriction that {option:?} in {name:?} lifts from {location}")
            }
            Self::DeletedField(field) => {
                format!("the deletion of {field:?} in \"flatmap_filter\" of {location}")
            }
            Self::DeniedField(field) => format!("{field:?} in \"deny\" of {location}"),
        }
    }

    /// Completes "GET /a …".
    pub fn effect(self) -> String {
        match self {
            Self::Setting { name, option: None } => format!("loses {name:?}"),
            Self::Setting {
                name,
                option: Some(option),
            } => format!("loses {option:?} in {name:?}"),
            Self::Lifted { name, option } => format!("admits more with {option:?} in {name:?}"),
            Self::DeletedField(field) | Self::DeniedField(field) => {
                format!("no longer hides {field:?}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn correcting_a_misspelt_namespace_loses_nothing() {
        let with = |name: &str| serde_json::json!({"extra_config": {name: {"alg": "RS256"}}});
        let misspelt = with("auth/validater");
        for (name, losses) in [("auth/validator", 0), ("auth/validatr", 1)] {
            let renamed = with(name);
            assert_eq!(ProtectionLoss::between(&misspelt, &renamed).len(), losses);
        }
    }
}
