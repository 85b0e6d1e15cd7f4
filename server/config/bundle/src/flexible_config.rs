//! KrakenD's flexible configuration: loads a template with its settings, and renders it.

use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, io};

use krakend_redact::{is_secret_name, may_name_secret};
use krakend_template::{
    ComparedValues, RenderOptions, SettingsReference, SourceFile, SourcePosition, TemplateError,
    TemplateErrorKind, TemplateHost, TemplateProgram, TemplateVariable, VariableUses,
};
use serde_json::Value;

use crate::TemplateLayout;
use crate::files::{FileSource, join};

/// Shorter strings, such as one item of a split secret, are not tracked as secrets, because they would match in every message.
pub(crate) const MIN_SECRET_BYTES: usize = 4;

/// A template cannot be loaded or rendered.
#[derive(Debug, thiserror::Error)]
pub enum FlexibleConfigError {
    #[error("cannot read the directory {path} that {variable} names: {source}")]
    Directory {
        variable: &'static str,
        path: String,
        source: io::Error,
    },
    #[error("cannot read {path}: {source}")]
    File { path: String, source: io::Error },
    #[error("the settings file {path} must hold a JSON object: {reason}")]
    Settings { path: String, reason: String },
    #[error(transparent)]
    Template(#[from] TemplateError),
}

impl FlexibleConfigError {
    /// Whether the template uses a function that a real KrakenD has and the built-in renderer lacks.
    pub fn is_unsupported_function(&self) -> bool {
        matches!(self, Self::Template(error) if matches!(error.kind, TemplateErrorKind::UnsupportedFunction(_)))
    }

    /// Whether different variable values could avoid this error.
    pub(crate) fn depends_on_values(&self) -> bool {
        self.falls_back_to_raw_file()
            || matches!(self, Self::Template(error) if matches!(error.kind, TemplateErrorKind::UnusableText(_)))
    }

    /// Whether KrakenD fails in the same way, and then reads the file without rendering it.
    pub fn falls_back_to_raw_file(&self) -> bool {
        matches!(self, Self::Template(error) if matches!(error.kind, TemplateErrorKind::Syntax(_) | TemplateErrorKind::Execution(_)))
    }
}

/// An include, setting, template or value that a template refers to but that is not available. KrakenD silently continues
/// rendering in this case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingInput {
    pub position: SourcePosition,
    pub kind: MissingInputKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MissingInputKind {
    /// An included file does not exist, so it renders as empty text.
    Include { name: String, path: String },
    /// There is no settings file of this name, so conditions on it are false.
    Settings { name: String },
    /// The file at this path would replace a `block`, but no templates were read, so the block's default is used.
    Template { path: String },
    /// `<no value>` was printed.
    Value,
}

impl fmt::Display for MissingInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.position, self.kind)
    }
}

impl fmt::Display for MissingInputKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Include { name, path } => write!(
                f,
                "include {name:?} is empty, because there is no file {path}; FC_PARTIALS names the directory of included files"
            ),
            Self::Settings { name } if name == "*" => f.write_str(
                "the template reads its settings, but no settings file was found; FC_SETTINGS names their directory",
            ),
            Self::Settings { name } => write!(
                f,
                ".{name} is empty, because no settings file {name}.json was read; FC_SETTINGS names the directory of settings"
            ),
            Self::Template { path } => write!(
                f,
                "the block keeps its default, because {path} was not read; FC_TEMPLATES names the directory of templates"
            ),
            Self::Value => f.write_str(
                "the value does not exist and is printed as <no value>; correct its name, or check FC_SETTINGS",
            ),
        }
    }
}

/// A rendered template. It has no `Debug`, because it may hold secrets.
#[derive(Default)]
pub struct RenderedTemplate {
    pub text: String,
    pub missing_inputs: Vec<MissingInput>,
    /// The texts of the included files, by path.
    pub includes: BTreeMap<String, String>,
    /// Each secret in the text, and each value derived from one, with the name of its variable.
    pub secrets: BTreeMap<String, String>,
}

/// Whether a variable's name suggests a secret.
pub fn is_secret_variable(name: &str) -> bool {
    is_certainly_secret(name) || may_name_secret(name)
}

fn is_certainly_secret(name: &str) -> bool {
    /// Suffixes that usually mark a secret in a variable name, but are too ambiguous for the keys of a document.
    const SUFFIXES: [&str; 6] = ["_PASS", "_PWD", "_PW", "_PAT", "_DSN", "_SALT"];
    let upper = name.to_ascii_uppercase();
    is_secret_name(name) || SUFFIXES.iter().any(|it| upper.ends_with(it))
}

/// Whether this variable's value is a secret that must not be stored in a version. `ROLES_KEY=realm.roles` and `AUTH=on`, for
/// example, may be stored.
pub fn is_secret_value(name: &str, value: &str) -> bool {
    let is_plain_text = value
        .chars()
        .all(|it| it.is_ascii_alphabetic() || "._-/:".contains(it));
    !is_trivial_value(value)
        && (is_certainly_secret(name) || (may_name_secret(name) && !is_plain_text))
}

/// Whether a variable holds settings or tokens of the node or manager itself, which a bundle must not read.
pub fn is_reserved_variable(name: &str) -> bool {
    name.starts_with("KRAKEND_NODE_") || name.starts_with("KRAKEND_CM_")
}

/// Whether a value is too trivial to be a secret, regardless of its variable's name. Redacting `true` would garble every log
/// line.
pub fn is_trivial_value(value: &str) -> bool {
    let trivial = ["", "true", "false", "null", "0", "1"];
    trivial.iter().any(|it| value.eq_ignore_ascii_case(it))
}

/// A parsed template with its settings.
pub struct FlexibleConfig {
    layout: TemplateLayout,
    program: TemplateProgram,
    settings: BTreeMap<String, Value>,
    /// The main file, the settings and the templates, by path.
    sources: BTreeMap<String, String>,
}

impl FlexibleConfig {
    /// Whether any branch of the template may read this variable.
    pub fn reads_variable(&self, name: &str) -> bool {
        let uses = self.variable_uses();
        uses.has_computed_names || uses.named.contains_key(name)
    }

    /// Parses `main`, the text of the layout's main file, together with the layout's templates and settings.
    ///
    /// # Errors
    /// A directory or file cannot be read or parsed.
    pub fn load(
        layout: &TemplateLayout,
        main: &str,
        files: &dyn FileSource,
    ) -> Result<Self, FlexibleConfigError> {
        let settings_files = read_all(files, "FC_SETTINGS", layout.settings.as_deref(), ".json")?;
        let templates = read_all(files, "FC_TEMPLATES", layout.templates.as_deref(), ".tmpl")?;
        let settings = settings_files.iter().map(parse_settings);
        let settings = settings.collect::<Result<_, _>>()?;
        let main = SourceFile {
            path: layout.main.clone(),
            text: main.to_owned(),
        };
        let program = TemplateProgram::parse(&main, &templates)?;
        let all = [main].into_iter().chain(settings_files).chain(templates);
        Ok(Self {
            layout: layout.clone(),
            program,
            settings,
            sources: all.map(|file| (file.path, file.text)).collect(),
        })
    }

    pub fn layout(&self) -> &TemplateLayout {
        &self.layout
    }

    /// The main file, the settings and the templates, by path.
    pub fn sources(&self) -> &BTreeMap<String, String> {
        &self.sources
    }

    pub fn variable_uses(&self) -> VariableUses {
        self.program.variable_uses()
    }

    pub(crate) fn compared_values(&self) -> ComparedValues {
        self.program.compared_values()
    }

    /// The parsed settings files.
    pub(crate) fn settings(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.settings.iter()
    }

    /// The path of the file that `include name` reads.
    pub fn include_path(&self, name: &str) -> String {
        join(self.layout.partials.as_deref().unwrap_or_default(), name)
    }

    /// The names that `include` is given as literals, also in branches that a rendering does not take.
    pub fn literal_includes(&self) -> BTreeSet<String> {
        self.program.literal_includes()
    }

    /// The settings that the main file refers to but that were not loaded, as far as can be determined without rendering.
    pub fn missing_settings(&self) -> Vec<MissingInput> {
        let named = self.program.named_settings().into_iter();
        let missing = named.filter(|it| !self.settings.contains_key(&it.name));
        missing.map(missing_settings_input).collect()
    }

    /// The blocks that one of the listed files would have replaced had it been loaded. Empty if the layout has a templates
    /// directory.
    pub fn unread_templates(
        &self,
        files: &dyn FileSource,
        list_paths: impl FnOnce() -> Vec<String>,
    ) -> Vec<MissingInput> {
        if self.layout.templates.is_some() || !self.program.has_named_templates() {
            return Vec::new();
        }
        let unread = list_paths().into_iter().map(|path| join("", &path));
        let unread = unread.filter(|it| it.ends_with(".tmpl") && !self.sources.contains_key(it));
        let to_missing_input = |path: String| {
            let text = files.read_text(&path).ok()?;
            let file = SourceFile { path, text };
            Some(MissingInput {
                position: self.program.definition_replaced_by(&file)?,
                kind: MissingInputKind::Template { path: file.path },
            })
        };
        unread.filter_map(to_missing_input).collect()
    }

    /// The paths that a rendering tries to include, even if the rendering then fails.
    pub(crate) fn requested_includes(
        &self,
        files: &dyn FileSource,
        variables: &mut dyn FnMut(&str) -> TemplateVariable,
        options: &RenderOptions,
    ) -> BTreeSet<String> {
        let mut host = FileTemplateHost::new(self, files, variables);
        let _ = self.program.render(&self.settings, &mut host, options);
        host.requested
    }

    /// Renders the template with the given files and variables.
    ///
    /// # Errors
    /// The template fails, exceeds a limit, or needs a function that only a real KrakenD has.
    pub fn render(
        &self,
        files: &dyn FileSource,
        variables: &mut dyn FnMut(&str) -> TemplateVariable,
        options: &RenderOptions,
    ) -> Result<RenderedTemplate, FlexibleConfigError> {
        let mut host = FileTemplateHost::new(self, files, variables);
        let rendering = self.program.render(&self.settings, &mut host, options)?;
        let settings = rendering
            .missing_settings
            .into_iter()
            .map(missing_settings_input);
        let includes = rendering
            .missing_includes
            .into_iter()
            .map(|missing| MissingInput {
                position: missing.position,
                kind: MissingInputKind::Include {
                    path: self.include_path(&missing.name),
                    name: missing.name,
                },
            });
        let values = rendering
            .missing_values
            .into_iter()
            .map(|position| MissingInput {
                position,
                kind: MissingInputKind::Value,
            });
        let secrets = rendering.secrets.into_iter();
        let secrets =
            secrets.filter(|it| it.value.len() >= MIN_SECRET_BYTES && !is_trivial_value(&it.value));
        Ok(RenderedTemplate {
            text: rendering.text,
            missing_inputs: settings.chain(includes).chain(values).collect(),
            includes: host.includes,
            secrets: secrets.map(|it| (it.value, it.variable)).collect(),
        })
    }
}

fn missing_settings_input(missing: SettingsReference) -> MissingInput {
    MissingInput {
        position: missing.position,
        kind: MissingInputKind::Settings { name: missing.name },
    }
}

/// The files directly inside `dir` whose names end in `suffix`, in alphabetical order.
fn read_all(
    files: &dyn FileSource,
    variable: &'static str,
    dir: Option<&str>,
    suffix: &str,
) -> Result<Vec<SourceFile>, FlexibleConfigError> {
    let Some(dir) = dir else {
        return Ok(Vec::new());
    };
    let names = files
        .list(dir)
        .map_err(|source| FlexibleConfigError::Directory {
            variable,
            path: dir.to_owned(),
            source,
        })?;
    let read = |name: &String| {
        let path = join(dir, name);
        match files.read_text(&path) {
            Ok(text) => Ok(SourceFile { path, text }),
            Err(source) => Err(FlexibleConfigError::File { path, source }),
        }
    };
    let wanted = names.iter().filter(|name| name.ends_with(suffix));
    wanted.map(read).collect()
}

fn parse_settings(file: &SourceFile) -> Result<(String, Value), FlexibleConfigError> {
    let invalid = |reason: String| FlexibleConfigError::Settings {
        path: file.path.clone(),
        reason,
    };
    let value = match serde_json::from_str(&file.text) {
        Ok(Value::Null) => Value::Object(serde_json::Map::new()),
        Ok(object @ Value::Object(_)) => object,
        Ok(_) => return Err(invalid("put its content below a key".to_owned())),
        Err(error) => return Err(invalid(error.to_string())),
    };
    let name = file.path.rsplit('/').next().unwrap_or_default();
    Ok((name.strip_suffix(".json").unwrap_or(name).to_owned(), value))
}

struct FileTemplateHost<'h> {
    flexible: &'h FlexibleConfig,
    files: &'h dyn FileSource,
    variables: &'h mut dyn FnMut(&str) -> TemplateVariable,
    includes: BTreeMap<String, String>,
    requested: BTreeSet<String>,
}

impl<'h> FileTemplateHost<'h> {
    fn new(
        flexible: &'h FlexibleConfig,
        files: &'h dyn FileSource,
        variables: &'h mut dyn FnMut(&str) -> TemplateVariable,
    ) -> Self {
        Self {
            flexible,
            files,
            variables,
            includes: BTreeMap::new(),
            requested: BTreeSet::new(),
        }
    }
}

impl TemplateHost for FileTemplateHost<'_> {
    fn variable(&mut self, name: &str) -> TemplateVariable {
        (self.variables)(name)
    }

    fn include(&mut self, name: &str) -> Result<Option<String>, String> {
        let path = self.flexible.include_path(name);
        self.requested.insert(path.clone());
        if let Some(text) = self.includes.get(&path) {
            return Ok(Some(text.clone()));
        }
        match self.files.read_text(&path) {
            Ok(text) => {
                self.includes.insert(path, text.clone());
                Ok(Some(text))
            }
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) => Err(format!("cannot include {path}: {error}")),
        }
    }
}

fn is_absent(error: &io::Error) -> bool {
    use io::ErrorKind::{IsADirectory, NotADirectory, NotFound};
    matches!(error.kind(), NotFound | IsADirectory | NotADirectory)
}
