//! Lays out the files of a package at the paths where they will be installed.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::PackagedProgram;
use super::release::{ReleaseMetadata, capture_stdout};
use crate::{notices::NOTICES_FILE, run};

/// A directory that represents the root of the target file system.
pub struct PackageTree {
    root: PathBuf,
}

impl PackageTree {
    /// Creates the root directory of the tree.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn new(root: PathBuf) -> Result<Self> {
        std::fs::create_dir_all(&root).with_context(|| format!("make {}", root.display()))?;
        Ok(Self { root })
    }

    pub fn path(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }

    /// Writes a file, creating its parent directories.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, path: &str, content: impl AsRef<[u8]>) -> Result<()> {
        let file = self.create_parent_dirs(path)?;
        std::fs::write(&file, content).with_context(|| format!("write {}", file.display()))?;
        mode(&file, 0o644)
    }

    /// Gzips a file, or all files below a directory, as Debian expects for manual pages and changelogs.
    ///
    /// # Errors
    /// gzip is missing.
    pub fn compress(&self, path: &str) -> Result<()> {
        let mut gzip = Command::new("gzip");
        gzip.args(["--best", "--no-name", "--recursive"]);
        run::run(gzip.arg(self.path(path)))
    }

    /// Writes an executable file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_script(&self, path: &str, content: &str) -> Result<()> {
        self.write(path, content)?;
        mode(&self.path(path), 0o755)
    }

    /// Creates the parent directories of `path` in the tree, and returns the full path of the file.
    fn create_parent_dirs(&self, path: &str) -> Result<PathBuf> {
        let file = self.path(path);
        let mut dir = self.root.clone();
        for component in Path::new(path).parent().into_iter().flat_map(Path::iter) {
            dir.push(component);
            if !dir.is_dir() {
                std::fs::create_dir(&dir).with_context(|| format!("make {}", dir.display()))?;
                // Set the mode explicitly, so that it does not depend on the umask.
                mode(&dir, 0o755)?;
            }
        }
        Ok(file)
    }
}

fn mode(path: &Path, mode: u32) -> Result<()> {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
        .with_context(|| format!("set the mode of {}", path.display()))
}

/// Reads a file by its path relative to the repository root.
///
/// # Errors
/// The file cannot be read.
pub fn read_repo_file(path: &str) -> Result<String> {
    let path = run::repo_root().join(path);
    std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))
}

/// Adds a binary from the directory `programs` to `tree`, with its systemd unit, settings, documentation and shell completions.
///
/// # Errors
/// A file is missing, or the binary does not run on this machine.
pub fn populate(
    tree: &PackageTree,
    release: &ReleaseMetadata,
    packaged: PackagedProgram,
    programs: &Path,
) -> Result<()> {
    let name = packaged.name;
    let binary = programs.join(name);
    let program = tree.create_parent_dirs(&format!("usr/bin/{name}"))?;
    let mut strip = Command::new("strip");
    strip
        .args(["--strip-unneeded", "--remove-section=.comment"])
        .arg("--remove-section=.note");
    run::run(strip.arg("-o").arg(&program).arg(binary))
        .context("programs are packaged without symbols (package binutils)")?;
    mode(&program, 0o755)?;
    if let Some(settings) = packaged.settings {
        add_service(tree, name, settings)?;
    }

    let doc = format!("usr/share/doc/{name}");
    tree.write(
        &format!("{doc}/THIRD-PARTY-NOTICES.txt"),
        read_repo_file(NOTICES_FILE)?,
    )?;
    tree.write(&format!("{doc}/changelog"), read_repo_file("CHANGELOG.md")?)?;
    tree.compress(&format!("{doc}/changelog"))?;
    tree.write(
        &format!("{doc}/copyright"),
        read_repo_file("deploy/packages/copyright")?,
    )?;
    let ReleaseMetadata {
        version,
        maintainer,
        date,
        ..
    } = release;
    let changes = format!(
        "{name} ({version}) stable; urgency=medium\n\n  * changelog.gz lists the changes of this version.\n\n -- {maintainer}  {date}\n"
    );
    let changelog = format!("{doc}/changelog.Debian");
    tree.write(&changelog, changes)?;
    tree.compress(&changelog)?;

    for (page, text) in generate_man_pages(&program, tree)? {
        tree.write(&format!("usr/share/man/man1/{page}"), text)?;
    }
    tree.compress("usr/share/man")?;
    for (shell, script) in generate_completions(&program)? {
        let path = match shell {
            "zsh" => format!("zsh/vendor-completions/_{name}"),
            "fish" => format!("fish/vendor_completions.d/{name}.fish"),
            _ => format!("bash-completion/completions/{name}"),
        };
        tree.write(&format!("usr/share/{path}"), script)?;
    }
    Ok(())
}

fn add_service(tree: &PackageTree, name: &str, settings: &str) -> Result<()> {
    if name == "krakend-cluster-manager" {
        let script = read_repo_file("deploy/packages/adopt-files.sh")?;
        tree.write_script(&format!("usr/lib/{name}/adopt-files"), &script)?;
    }
    tree.write(
        &format!("usr/lib/systemd/system/{name}.service"),
        read_repo_file(&format!("deploy/systemd/{name}.service"))?,
    )?;
    let example = match settings {
        "service.yml" => read_repo_file("deploy/service.yml")?,
        other => read_repo_file(&format!("deploy/packages/{other}"))?,
    };
    tree.write(
        &format!("usr/share/doc/{name}/examples/{settings}"),
        &example,
    )?;
    tree.write(&format!("etc/krakend/{settings}"), comment_out(&example))
}

/// Comments out every setting of an example file, so that installing it changes no default.
fn comment_out(example: &str) -> String {
    let lines = example.lines().map(|line| {
        if line.is_empty() || line.starts_with('#') {
            format!("{line}\n")
        } else {
            format!("#{line}\n")
        }
    });
    lines.collect()
}

/// Generated file contents, each paired with the name of its manual page or shell.
type NamedTexts<N> = Vec<(N, String)>;

/// Runs the binary's `man` command and returns the pages that it wrote.
fn generate_man_pages(program: &Path, tree: &PackageTree) -> Result<NamedTexts<String>> {
    let dir = tree.root.with_extension("man");
    capture_stdout(Command::new(program).arg("man").arg(&dir))?;
    let mut pages = Vec::new();
    for entry in std::fs::read_dir(&dir)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        pages.push((name.into_owned(), std::fs::read_to_string(&path)?));
    }
    ensure!(!pages.is_empty(), "{} has no manual", program.display());
    Ok(pages)
}

fn generate_completions(program: &Path) -> Result<NamedTexts<&'static str>> {
    let script = |shell| {
        let output = capture_stdout(Command::new(program).args(["completion", shell]))?;
        Ok((shell, output + "\n"))
    };
    ["bash", "zsh", "fish"].into_iter().map(script).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installed_settings_file_sets_nothing_and_keeps_its_explanations() {
        let example = "# About a.\na: 1\n\n#b: 2\n";
        assert_eq!(comment_out(example), "# About a.\n#a: 1\n\n#b: 2\n");
    }
}
