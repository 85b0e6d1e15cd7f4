//! Loads a configuration file from this machine, for `run`, for `check` and for a node's `config` setting.

mod closed_endpoints;
mod ignored_features;
mod reload;

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use krakend_bundle::{MissingInput, TemplateLayout};
use krakend_document::{ConfigFormat, FormatError};
use krakend_gateway::{ConfigReport, FindingGroup, FindingSeverity, acceptance_advice};
use krakend_settings::TextEncodingError;

use crate::flexible::{self, TemplateError, TemplateSubstitutions};

pub(crate) use closed_endpoints::check_target;
pub use reload::LocalConfigFile;
pub(crate) use reload::replace_candidate_path;

/// A configuration file cannot be turned into a document.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigLoadError {
    #[error(transparent)]
    Read(io::Error),
    #[error(transparent)]
    Text(#[from] TextEncodingError),
    #[error(transparent)]
    Template(#[from] TemplateError),
    #[error("it is {0}")]
    Format(#[from] FormatError),
    #[error("cannot write {}, which FC_OUT names: {source}", path.display())]
    Output { path: PathBuf, source: io::Error },
}

/// A loaded configuration file. It has no `Debug`, because it may hold secrets.
pub(crate) struct LocalConfig {
    /// The JSON document that is passed to the gateway.
    pub document: Vec<u8>,
    /// The file in a form that can be published as a version; `None` for a template that is not itself JSON.
    pub publishable: Option<Vec<u8>>,
    pub gaps: Vec<MissingInput>,
    /// Present if rendering changed the file.
    pub substitutions: Option<TemplateSubstitutions>,
    /// The rendering error, if the template failed and the file is used unrendered.
    template_error: Option<String>,
    warnings: Vec<String>,
    /// Whether line numbers in `document` are those of the file.
    is_verbatim: bool,
}

impl LocalConfig {
    /// Reads the file as KrakenD does: rendered if `FC_ENABLE` is set, and as YAML or TOML if its name says so. Blocks.
    pub fn load(path: &Path, krakend: Option<&Path>) -> Result<Self, ConfigLoadError> {
        let bytes = krakend_settings::read(path).map_err(ConfigLoadError::Read)?;
        let text = krakend_settings::decode(&bytes)?;
        let layout = TemplateLayout::from_environment(path.to_string_lossy());
        let output =
            TemplateLayout::is_enabled().then(|| flexible::render(&layout, &text, krakend));
        let output = output
            .transpose()?
            .unwrap_or_else(|| flexible::TemplateOutput {
                text: text.clone(),
                is_raw: true,
                ..flexible::TemplateOutput::default()
            });
        let mut format = ConfigFormat::from_path(path);
        if !output.is_raw {
            format = layout.format();
            layout
                .output
                .iter()
                .try_for_each(|path| write_output(path.as_ref(), &output.text))?;
        }
        let is_rendered = output.text != text;
        let substitutions = is_rendered.then(|| output.substitutions(&text));
        let document = format.to_json(output.text)?;
        let publishable = if is_rendered {
            ConfigFormat::Json
                .parse(&text)
                .is_ok()
                .then(|| text.clone())
        } else {
            Some(document.clone())
        };
        Ok(Self {
            is_verbatim: document == text,
            document: document.into_bytes(),
            publishable: publishable.map(String::into_bytes),
            gaps: output.gaps,
            substitutions,
            template_error: output.warnings.first().filter(|_| output.is_raw).cloned(),
            warnings: output.warnings,
        })
    }

    /// Returns the non-fatal problems that occurred while rendering.
    pub fn template_warnings(&self) -> Vec<String> {
        let gaps = self.gaps.iter().map(ToString::to_string);
        gaps.chain(self.warnings.iter().cloned()).collect()
    }

    /// Formats one finding. For a rendered or converted document it adds the JSON pointer, because line numbers do not match the
    /// file.
    pub fn describe(&self, summary: &FindingGroup) -> String {
        let pointer = &summary.first.pointer;
        let text = match (self.is_verbatim, pointer.is_empty()) {
            (true, _) => summary.to_string(),
            (false, true) => format!("in the rendered text (FC_OUT=FILE saves it), {summary}"),
            (false, false) => format!("at {pointer} of the resulting JSON, {summary}"),
        };
        if summary.first.drops_protection {
            return format!("{text} ({})", acceptance_advice(&summary.first.subject));
        }
        text
    }

    /// Formats all findings, one per line.
    pub fn describe_all(&self, report: &ConfigReport) -> String {
        let lines: Vec<_> = report
            .summary
            .iter()
            .map(|summary| self.describe(summary))
            .collect();
        lines.join("\n")
    }

    /// Logs the warnings of the template and of `report`. A protection that has no effect is logged as an error.
    pub fn log_warnings(&self, path: &Path, report: &ConfigReport) {
        for warning in self.template_warnings() {
            tracing::warn!("{warning}");
        }
        let summaries = report.summary.iter();
        for summary in
            summaries.filter(|summary| summary.first.severity == FindingSeverity::Warning)
        {
            let (path, text) = (path.display(), self.describe(summary));
            if summary.first.drops_protection {
                tracing::error!("CLOSED WITH 503: {path}, {text}");
            } else {
                tracing::warn!("{path}, {text}");
            }
        }
    }
}

/// Writes the rendered text for `FC_OUT`. As with KrakenD, only the owner may read the file, because it holds the template's
/// secrets.
fn write_output(path: &Path, text: &str) -> Result<(), ConfigLoadError> {
    let write = || {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(path)?;
        if file.metadata()?.is_file() {
            // The file may have existed with wider permissions. They cannot be changed if another user owns it.
            let _ = file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600));
        }
        file.write_all(text.as_bytes())
    };
    write().map_err(|source| ConfigLoadError::Output {
        path: path.to_owned(),
        source,
    })
}
