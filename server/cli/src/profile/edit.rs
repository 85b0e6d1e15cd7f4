//! Changes the profiles file line by line, so that its comments and layout stay as they are.

use std::{
    fs::{self, File},
    io::{ErrorKind, Write as _},
    ops::Range,
    os::unix::fs::{MetadataExt as _, fchown},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use serde::Serialize;

use super::ProfilesFile;

const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Changing single lines fails, and rewriting the file would lose its comments.
#[derive(Debug, thiserror::Error)]
#[error("{} has a layout that cannot be changed without losing its comments, so nothing was changed: edit it by hand", .0.display())]
pub struct UneditableProfilesError(PathBuf);

/// Applies `change` to the file, which may be missing. It may set `current`, and add and remove profiles.
pub fn update(
    path: &Path,
    change: impl FnOnce(&mut ProfilesFile) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    ensure!(
        !krakend_settings::is_stdio(path),
        "profiles on standard input cannot be changed: name a file with --config"
    );
    let target = resolve_link(path)?;
    let dir = target.parent().unwrap_or(&target);
    fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
    // The lock is on the directory, because the file is replaced. Some file systems have no locks.
    let lock = File::open(dir).with_context(|| format!("opening {}", dir.display()))?;
    let _ = lock.lock();
    let bytes = match fs::read(&target) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        bytes => bytes.with_context(|| format!("reading {}", path.display()))?,
    };
    let text =
        krakend_settings::decode(&bytes).with_context(|| format!("reading {}", path.display()))?;
    let before = ProfilesFile::parse(&text, path)?;
    let mut after = before.clone();
    change(&mut after)?;
    if after == before {
        return Ok(());
    }
    let mut edited = edit_lines(&text, &before, &after)?;
    // The edit knows only YAML's block style, so the parser has the last word.
    if ProfilesFile::parse(&edited, path).ok().as_ref() != Some(&after) {
        if text.contains('#') {
            return Err(UneditableProfilesError(path.to_owned()).into());
        }
        edited = serde_yaml_ng::to_string(&after)?;
    }
    if bytes.starts_with(BYTE_ORDER_MARK.as_bytes()) {
        edited.insert_str(0, BYTE_ORDER_MARK);
    }
    replace_file(&target, dir, &edited).with_context(|| format!("writing {}", path.display()))
}

/// A link into a repository of dotfiles must stay a link.
fn resolve_link(path: &Path) -> anyhow::Result<PathBuf> {
    if !path.is_symlink() {
        return Ok(std::path::absolute(path)?);
    }
    path.canonicalize()
        .with_context(|| format!("following the link {}", path.display()))
}

/// Replaces the file atomically, and retains its mode. Only its owner can read a new one.
fn replace_file(path: &Path, dir: &Path, text: &str) -> anyhow::Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    if let Ok(metadata) = fs::metadata(path) {
        // Under sudo the file must remain the user's. Other callers may lack the right, and need none.
        let _ = fchown(file.as_file(), Some(metadata.uid()), Some(metadata.gid()));
        file.as_file().set_permissions(metadata.permissions())?;
    }
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

fn edit_lines(text: &str, before: &ProfilesFile, after: &ProfilesFile) -> anyhow::Result<String> {
    let mut lines = YamlLines(text.lines().map(str::to_owned).collect());
    for name in before.profiles.keys() {
        if !after.profiles.contains_key(name) {
            lines.remove_profile(name);
        }
    }
    for (name, profile) in &after.profiles {
        if !before.profiles.contains_key(name) {
            lines.add_profile(&to_yaml_entry(name, profile)?);
        }
    }
    if after.current != before.current {
        lines.set_current(after.current.as_deref())?;
    }
    let line_ending = if text.contains("\r\n") { "\r\n" } else { "\n" };
    Ok(lines.0.join(line_ending) + line_ending)
}

fn to_yaml_entry(key: &str, value: &impl Serialize) -> anyhow::Result<String> {
    let entry = std::collections::BTreeMap::from([(key, value)]);
    Ok(serde_yaml_ng::to_string(&entry)?.trim_end().to_owned())
}

struct YamlLines(Vec<String>);

impl YamlLines {
    fn set_current(&mut self, name: Option<&str>) -> anyhow::Result<()> {
        let entry = self.top_level_entry("current");
        let Some(name) = name else {
            self.0.drain(entry.unwrap_or_default());
            return Ok(());
        };
        let mut line = to_yaml_entry("current", &name)?;
        if let Some(entry) = entry {
            let old_line = &self.0[entry.start];
            if let Some(index) = old_line.find(" #") {
                line += &old_line[old_line[..index].trim_end().len()..];
            }
            self.0.splice(entry, [line]);
            return Ok(());
        }
        let profiles = self.top_level_entry("profiles");
        self.0
            .insert(profiles.map_or(self.0.len(), |entry| entry.start), line);
        Ok(())
    }

    fn add_profile(&mut self, entry: &str) {
        let profiles = self.top_level_entry("profiles").unwrap_or_else(|| {
            self.0.push("profiles:".into());
            self.0.len() - 1..self.0.len()
        });
        let indent = " ".repeat(self.child_indent(&profiles).unwrap_or(2));
        let lines = entry.lines().map(|line| format!("{indent}{line}"));
        self.0.splice(profiles.end..profiles.end, lines);
    }

    fn remove_profile(&mut self, name: &str) {
        if let Some(profiles) = self.top_level_entry("profiles")
            && let Some(indent) = self.child_indent(&profiles)
            && let Some(entry) = self.find_entry(profiles, indent, name)
        {
            self.0.drain(entry);
        }
    }

    fn top_level_entry(&self, key: &str) -> Option<Range<usize>> {
        self.find_entry(0..self.0.len(), 0, key)
    }

    fn child_indent(&self, entry: &Range<usize>) -> Option<usize> {
        let mut children = self.0[entry.start + 1..entry.end].iter();
        children.find_map(|line| content_indent(line))
    }

    /// The lines of a key and its value. Comments after them belong to the next entry.
    fn find_entry(&self, within: Range<usize>, indent: usize, key: &str) -> Option<Range<usize>> {
        let start = within.clone().find(|index| {
            let line = &self.0[*index];
            content_indent(line) == Some(indent) && has_key(line, key)
        })?;
        let mut end = start + 1;
        for (index, line) in self.0[..within.end].iter().enumerate().skip(start + 1) {
            match content_indent(line) {
                Some(own_indent) if own_indent <= indent => break,
                Some(_) => end = index + 1,
                None => {}
            }
        }
        Some(start..end)
    }
}

/// Returns `None` for a blank line and a comment.
fn content_indent(line: &str) -> Option<usize> {
    let content = line.trim_start();
    if content.is_empty() || content.starts_with('#') {
        return None;
    }
    Some(line.len() - content.len())
}

fn has_key(line: &str, key: &str) -> bool {
    ["", "\"", "'"].iter().any(|quote| {
        let rest = line
            .trim_start()
            .strip_prefix(&format!("{quote}{key}{quote}"));
        rest.is_some_and(|rest| rest.trim_start().starts_with(':'))
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::{super::ConnectionProfile, *};

    const FILE: &str = "\u{feff}# mine\r\ncurrent: prod  # careful\r\nprofiles:\r\n    prod:\r\n        fleet: shop # ours\r\n\r\n    # the lab\r\n    'lab':\r\n        servers:\r\n        - http://lab\r\n# end\r\n";

    fn edited(text: &str, change: impl FnOnce(&mut ProfilesFile)) -> anyhow::Result<String> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, text)?;
        update(file.path(), |profiles| {
            change(profiles);
            Ok(())
        })?;
        Ok(fs::read_to_string(&file)?)
    }

    fn use_lab(file: &mut ProfilesFile) {
        file.current = Some("lab".into());
    }

    #[test]
    fn only_the_lines_of_the_change_differ() {
        let switched = edited(FILE, use_lab).expect("switched");
        assert_eq!(switched, FILE.replace("current: prod", "current: lab"));

        let removed = edited(FILE, |file| drop(file.profiles.remove("prod")));
        let entry = "    prod:\r\n        fleet: shop # ours\r\n";
        assert_eq!(removed.expect("removed"), FILE.replace(entry, ""));

        let profile = ConnectionProfile {
            fleet: Some("blog".into()),
            ..ConnectionProfile::default()
        };
        let added = edited(FILE, |file| {
            drop(file.profiles.insert("true".into(), profile))
        });
        let expected = FILE.replace("# end", "    'true':\r\n      fleet: blog\r\n# end");
        assert_eq!(added.expect("added"), expected);
    }

    #[test]
    fn a_missing_current_is_added_after_the_start_of_the_document() {
        assert_eq!(
            edited("---\nprofiles: {lab: {}} # a", use_lab).expect("switched"),
            "---\ncurrent: lab\nprofiles: {lab: {}} # a\n"
        );
    }

    #[test]
    fn another_layout_is_rewritten_only_if_it_has_no_comments() {
        let json = r#"{"current": "prod", "profiles": {"lab": {}}}"#;
        assert_eq!(
            edited(json, use_lab).expect("switched"),
            "current: lab\nprofiles:\n  lab: {}\n"
        );
        let error = edited(&format!("# mine\n{json}"), use_lab).expect_err("a comment");
        assert!(error.is::<UneditableProfilesError>(), "{error}");
    }

    #[test]
    fn a_link_and_the_mode_are_retained() {
        let dir = tempfile::tempdir().expect("a directory");
        let target = dir.path().join("target.yml");
        let link = dir.path().join("config.yml");
        fs::write(&target, FILE).expect("written");
        fs::set_permissions(&target, fs::Permissions::from_mode(0o640)).expect("a mode");
        symlink("target.yml", &link).expect("a link");
        let switch = |file: &mut ProfilesFile| {
            use_lab(file);
            Ok(())
        };
        update(&link, switch).expect("switched");
        assert!(link.is_symlink());
        assert_eq!(fs::metadata(&target).expect("a file").mode() & 0o777, 0o640);
        assert!(
            fs::read_to_string(&target)
                .expect("text")
                .contains("current: lab")
        );
    }
}
