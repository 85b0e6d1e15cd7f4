//! Finds a template's settings, partials and templates: by the `FC_*` variables, by the record of an export, or by their usual
//! names.

use std::path::Path;

use anyhow::Context;
use krakend_bundle::files::{FileSource, PublishedDirectory, join};
use krakend_bundle::{FlexibleConfig, FlexibleConfigError, TemplateLayout, TemplateRecord};
use krakend_document::ConfigFormat;

use crate::configuration::files::read_limited_text;

const SETTINGS: &str = "settings";
const PARTIALS: &str = "partials";
const TEMPLATES: &str = "templates";

pub fn has_usual_directories(dir: &Path) -> bool {
    let names = [SETTINGS, PARTIALS, TEMPLATES, TemplateRecord::FILE];
    names.iter().any(|name| dir.join(name).exists())
}

/// The layout that `config export --dir` wrote into `dir`, if any.
pub fn recorded_layout(dir: &Path) -> anyhow::Result<Option<TemplateLayout>> {
    let path = dir.join(TemplateRecord::FILE);
    if !path.exists() {
        return Ok(None);
    }
    let layout = serde_json::from_str(&read_limited_text(&path)?);
    layout.with_context(|| format!("reading {}", path.display()))
}

/// Rejects an `FC_*` variable that points outside an exported directory. It is most likely left over from the checkout, whose
/// files would replace the edited ones.
pub fn require_own_directories(dir: &Path, given: &TemplateLayout) -> anyhow::Result<()> {
    let Some(recorded) = recorded_layout(dir)? else {
        return Ok(());
    };
    for (variable, given, own) in [
        ("FC_SETTINGS", &given.settings, recorded.settings),
        ("FC_PARTIALS", &given.partials, recorded.partials),
        ("FC_TEMPLATES", &given.templates, recorded.templates),
    ] {
        let (Some(given), Some(own)) = (given, own) else {
            continue;
        };
        let path = relative_to(dir, given);
        anyhow::ensure!(
            path == own || !path.starts_with(".."),
            "{} is an export with its own {own}, but {variable}={given} names a directory outside of it: unset {variable}, or delete the export's {} to use that directory",
            dir.display(),
            TemplateRecord::FILE
        );
    }
    Ok(())
}

/// Loads the template whose main file `main` holds `text`.
pub fn load(
    files: &PublishedDirectory,
    main: &str,
    text: &str,
) -> Result<FlexibleConfig, FlexibleConfigError> {
    let dir = files.0.as_path();
    let given = TemplateLayout::from_environment(main);
    // An unreadable layout record was already reported when the main file was chosen.
    let recorded = recorded_layout(dir).ok().flatten();
    let guesses_partials = recorded.is_none() && given.partials.is_none();
    let fallback = recorded.unwrap_or_else(|| usual_layout(dir, main));
    let pick = |given: Option<String>, fallback| given.map(|it| relative_to(dir, &it)).or(fallback);
    // Leave a settings or templates directory out of the layout if it has no `.json` or `.tmpl` files, respectively.
    // `config export` would not recreate it, so the layout would name a missing directory.
    let lacks = |dir: &str, suffix: &str| {
        files
            .list(dir)
            .is_ok_and(|names| !names.iter().any(|it| it.ends_with(suffix)))
    };
    let layout = TemplateLayout {
        main: main.to_owned(),
        settings: pick(given.settings, fallback.settings).filter(|it| !lacks(it, ".json")),
        partials: pick(given.partials, fallback.partials),
        templates: pick(given.templates, fallback.templates).filter(|it| !lacks(it, ".tmpl")),
        output: given
            .output
            .map_or(fallback.output, |it| output_name(&it, main)),
    };
    let flexible = FlexibleConfig::load(&layout, text, files)?;
    // Without FC_PARTIALS, KrakenD includes from its working directory.
    let names = flexible.literal_includes();
    let count_found = |subdir: &str| {
        names
            .iter()
            .filter(|it| files.read(&join(subdir, it)).is_ok())
            .count()
    };
    match &layout.partials {
        Some(guess) if guesses_partials && count_found("") > count_found(guess) => {
            let partials = None;
            FlexibleConfig::load(&TemplateLayout { partials, ..layout }, text, files)
        }
        _ => Ok(flexible),
    }
}

/// Returns the layout formed by directories with the usual names, in the published directory or next to the main file.
fn usual_layout(dir: &Path, main: &str) -> TemplateLayout {
    let beside_main = join(main, "..");
    let find = |name: &str| {
        let mut paths = [name.to_owned(), join(&beside_main, name)].into_iter();
        paths.find(|path| dir.join(path).is_dir())
    };
    TemplateLayout {
        main: main.to_owned(),
        settings: find(SETTINGS),
        partials: find(PARTIALS),
        templates: find(TEMPLATES),
        output: None,
    }
}

/// Only `FC_OUT`'s format matters to a version; its path differs from machine to machine.
fn output_name(path: &str, main: &str) -> Option<String> {
    let format = ConfigFormat::from_path(path);
    (format != ConfigFormat::from_path(main)).then(|| format!("krakend.{format}").to_lowercase())
}

/// Converts the directory in an `FC_*` variable to a path relative to `dir`. The value may be relative to `dir`, relative to the
/// working directory, or a path inside a container, such as `/etc/krakend/settings`.
fn relative_to(dir: &Path, path: &str) -> String {
    let path = join("", path);
    let mounted = format!("{path}/");
    let inside = mounted.strip_prefix("/etc/krakend/").map(|it| join("", it));
    let inside = inside.unwrap_or_else(|| path.clone());
    if !inside.starts_with('/') && dir.join(&inside).is_dir() {
        return inside;
    }
    if let (Ok(target), Ok(dir)) = (Path::new(&path).canonicalize(), dir.canonicalize()) {
        let pairs = target.components().zip(dir.components());
        let common = pairs.take_while(|(one, other)| one == other).count();
        let up = "../".repeat(dir.components().count() - common);
        let down: std::path::PathBuf = target.components().skip(common).collect();
        return join(&up, &down.to_string_lossy());
    }
    let mut suffixes = inside
        .match_indices('/')
        .map(|(offset, _)| &inside[offset + 1..]);
    let suffix =
        suffixes.find(|it| inside.starts_with('/') && !it.is_empty() && dir.join(it).is_dir());
    suffix.unwrap_or(inside.trim_start_matches('/')).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_found_however_its_variable_names_it() {
        let home = tempfile::tempdir().expect("a directory");
        let dir = home.path().join("gateway");
        for subdir in ["gateway/config/settings", "shared"] {
            std::fs::create_dir_all(home.path().join(subdir)).expect("made");
        }
        let absolute = |subdir: &str| home.path().join(subdir).display().to_string();
        for (given, expected) in [
            ("./config/settings/".to_owned(), "config/settings"),
            ("/etc/krakend/config/settings".to_owned(), "config/settings"),
            (
                "/opt/no-such-app/config/settings".to_owned(),
                "config/settings",
            ),
            (absolute("gateway/config/settings"), "config/settings"),
            (absolute("gateway"), "."),
            (absolute("shared"), "../shared"),
            ("../shared".to_owned(), "../shared"),
            ("missing/settings".to_owned(), "missing/settings"),
        ] {
            assert_eq!(relative_to(&dir, &given), expected, "{given}");
        }
    }

    #[test]
    fn a_variable_must_not_lead_out_of_an_export() {
        let home = tempfile::tempdir().expect("a directory");
        let export = home.path().join("export");
        for (subdir, is_allowed) in [("checkout/settings", false), ("export/staging", true)] {
            std::fs::create_dir_all(home.path().join(subdir)).expect("made");
            std::fs::create_dir_all(&export).expect("made");
            std::fs::write(
                export.join(TemplateRecord::FILE),
                r#"{"settings": "settings"}"#,
            )
            .expect("written");
            let settings = Some(home.path().join(subdir).display().to_string());
            let given = TemplateLayout {
                settings,
                ..TemplateLayout::default()
            };
            assert_eq!(require_own_directories(&export, &given).is_ok(), is_allowed);
        }
    }
}
