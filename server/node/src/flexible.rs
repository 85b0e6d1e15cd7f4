//! Renders a configuration as KrakenD does when `FC_ENABLE` is set: with this machine's files and environment.

mod substitutions;

use std::collections::BTreeMap;
use std::path::Path;

use krakend_bundle::files::WorkingDirectory;
use krakend_bundle::krakend::{RenderError, find_krakend, render_in_place};
use krakend_bundle::{
    FlexibleConfig, FlexibleConfigError, MissingInput, RenderOptions, TemplateLayout,
    TemplateVariable, VariableUse, is_secret_variable, is_trivial_value,
};

use crate::keyed_digest;

pub use substitutions::TemplateRestoreError;
pub(crate) use substitutions::TemplateSubstitutions;

/// The environment variables with the credentials of nodes and managers, which no configuration may read.
pub(crate) const CREDENTIAL_VARIABLES: [&str; 7] = [
    "KRAKEND_NODE_JOIN_TOKEN",
    "KRAKEND_NODE_JOIN_SECRET",
    "KRAKEND_CM_JOIN_SECRET",
    "KRAKEND_CM_ADMIN_TOKEN",
    "KRAKEND_CM_FLEET_TOKEN",
    "KRAKEND_CM_TOKEN",
    "KRAKEND_CM_SECRET",
];

/// A configuration cannot be rendered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TemplateError {
    #[error(transparent)]
    Flexible(#[from] FlexibleConfigError),
    #[error("KrakenD cannot render it: {0}")]
    Krakend(#[from] RenderError),
}

/// The result of rendering a template. It has no `Debug`, because it may hold secrets.
#[derive(Default)]
pub(crate) struct TemplateOutput {
    pub text: String,
    /// Whether rendering failed and `text` is the unrendered input. KrakenD has the same fallback.
    pub is_raw: bool,
    pub gaps: Vec<MissingInput>,
    pub warnings: Vec<String>,
    /// Maps each secret value to the template action that prints it.
    pub secrets: BTreeMap<String, String>,
    /// The values of the variables that the template read.
    pub values: Vec<String>,
}

impl TemplateOutput {
    /// Returns the text with the variables' values escaped, so that no value is later interpreted as a reference.
    pub fn with_escaped_values(&self) -> Vec<u8> {
        let Ok(mut document) = serde_json::from_str(&self.text) else {
            return self.text.clone().into_bytes();
        };
        let values = self.values.iter().chain(self.secrets.keys());
        krakend_bundle::escape_values(&mut document, values.map(String::as_str));
        document.to_string().into_bytes()
    }

    /// The values that rendering changed in `template`.
    pub fn substitutions(&self, template: &str) -> TemplateSubstitutions {
        let environment = krakend_settings::variables().map(|(_, value)| value);
        TemplateSubstitutions::new(
            template,
            &self.text,
            self.secrets.keys().cloned(),
            environment,
        )
    }
}

/// Renders `text`, the layout's main file. If the template uses functions that only a real KrakenD has, a KrakenD binary renders
/// it, preferably the one at `krakend`. This call blocks.
pub(crate) fn render(
    layout: &TemplateLayout,
    text: &str,
    krakend: Option<&Path>,
) -> Result<TemplateOutput, TemplateError> {
    let output = match render_in_process(layout, text) {
        Ok(output) => output,
        Err(error) if error.is_unsupported_function() => {
            let krakend = find_krakend(krakend).ok_or(error)?;
            let text = render_in_place(&krakend, layout, text, &CREDENTIAL_VARIABLES)?;
            let variables = krakend_settings::variables();
            let secrets = variables.filter(|(name, value)| {
                is_secret_variable(name) && !is_trivial_value(value) && text.contains(value)
            });
            TemplateOutput {
                secrets: secrets
                    .map(|(name, value)| (value, env_action(&name)))
                    .collect(),
                text,
                ..TemplateOutput::default()
            }
        }
        // A plain file can look like a broken template, for example with Lua's `{{1, 2}}`.
        Err(error) if error.falls_back_to_raw_file() && is_document(layout, text) => {
            TemplateOutput {
                text: text.to_owned(),
                is_raw: true,
                warnings: vec![format!(
                    "{error}; like KrakenD, the gateway uses the file without rendering it, so every {{{{ … }}}} in it is served as text"
                )],
                ..TemplateOutput::default()
            }
        }
        Err(error) => return Err(error.into()),
    };
    if output.text != text {
        keyed_digest::enable();
    }
    for (secret, placeholder) in &output.secrets {
        krakend_log::register_secret(secret, placeholder);
    }
    Ok(output)
}

fn render_in_process(
    layout: &TemplateLayout,
    text: &str,
) -> Result<TemplateOutput, FlexibleConfigError> {
    let flexible = FlexibleConfig::load(layout, text, &WorkingDirectory)?;
    let uses = flexible.variable_uses();
    let (mut unset, mut values) = (Vec::new(), Vec::new());
    let mut variables = |name: &str| {
        let value = std::env::var(name).ok();
        let value = value.filter(|_| !CREDENTIAL_VARIABLES.contains(&name));
        let needs_value = uses.named.get(name) == Some(&VariableUse::Printed { default: None });
        if value.is_none() && needs_value && !unset.iter().any(|it| it == name) {
            unset.push(name.to_owned());
        }
        values.extend(value.clone());
        match value.unwrap_or_default() {
            value if is_secret_variable(name) && !is_trivial_value(&value) => {
                TemplateVariable::Secret(value)
            }
            value => TemplateVariable::Plain(value),
        }
    };
    let rendered = flexible.render(&WorkingDirectory, &mut variables, &RenderOptions::default())?;
    let unset = unset.iter();
    let secrets = rendered.secrets.into_iter();
    Ok(TemplateOutput {
        text: rendered.text,
        is_raw: false,
        values,
        gaps: rendered.missing_inputs,
        warnings: unset
            .map(|name| {
                format!("the variable {name} is not set, so the template prints nothing for it")
            })
            .collect(),
        secrets: secrets
            .map(|(value, name)| (value, env_action(&name)))
            .collect(),
    })
}

fn is_document(layout: &TemplateLayout, text: &str) -> bool {
    let format = krakend_document::ConfigFormat::from_path(&layout.main);
    format
        .parse(text)
        .is_ok_and(|document| document.is_object())
}

/// Returns the template action that prints `variable`. It quotes with backticks, which need no escaping in JSON.
fn env_action(variable: &str) -> String {
    format!("{{{{ env `{variable}` }}}}")
}
