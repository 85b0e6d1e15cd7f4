//! Builds Go programs once and stores them in the user's cache.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

use crate::run;

/// A Go program whose sources are in this repository.
#[derive(Debug)]
pub struct GoProgram {
    pub name: &'static str,
    /// Describes the program in progress messages.
    pub description: &'static str,
    /// The source directory, relative to the repository root.
    pub sources: &'static str,
    /// The main package: `.`, or one of a module that `go.mod` requires.
    pub package: &'static str,
    /// Additional flags for `go build`.
    pub flags: &'static [&'static str],
    pub environment: &'static [(&'static str, &'static str)],
}

/// Returns the path of the binary, building it if its sources have changed. Returns `None` if a build is needed and Go is
/// missing.
///
/// # Errors
/// The build fails.
pub fn ensure(program: &GoProgram) -> Result<Option<PathBuf>> {
    let name = program.name;
    let sources = run::repo_root().join(program.sources);
    let dir = run::cache_dir()?.join(format!("{name}-{}", hash_sources(&sources)?));
    let binary = dir.join(name);
    if binary.is_file() {
        return Ok(Some(binary));
    }
    let Some(go) = find_go() else { return Ok(None) };
    eprintln!("building {}, once; some minutes", program.description);
    std::fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
    // Build under a temporary name and rename at the end, so that an interrupted build does not look complete.
    let temp_path = dir.join(format!("{name}-{}", std::process::id()));
    let mut build = Command::new(go);
    build
        .current_dir(&sources)
        // Neither setting changes the generated code, and both save the compiler time.
        .env("GOGC", "400")
        .args(["build", "-trimpath", "-gcflags=all=-dwarf=false"])
        .envs(program.environment.iter().copied())
        .args(program.flags)
        .arg("-o")
        .arg(&temp_path)
        .arg(program.package);
    run::run(&mut build)?;
    std::fs::rename(&temp_path, &binary)
        .with_context(|| format!("rename to {}", binary.display()))?;
    Ok(Some(binary))
}

/// Returns the directory of a `module` that the `go.mod` in `sources` requires, fetching it if necessary.
///
/// # Errors
/// Go is missing, or does not know the module.
pub fn module_dir(sources: &str, module: &str) -> Result<PathBuf> {
    let output = Command::new(find_go().context("there is no go on the PATH")?)
        .current_dir(run::repo_root().join(sources))
        .args(["mod", "download", "-json", module])
        .output()?;
    let description: serde_json::Value = serde_json::from_slice(&output.stdout)
        .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
    let dir = description["Dir"].as_str();
    Ok(dir
        .with_context(|| format!("fetch {module}: {description}"))?
        .into())
}

fn find_go() -> Option<PathBuf> {
    run::find_on_path("go")
        .or_else(|| Some(PathBuf::from("/usr/local/go/bin/go")).filter(|path| path.is_file()))
}

/// Hashes the names and contents of all Go source and module files, for use as the cache key.
fn hash_sources(sources: &Path) -> Result<String> {
    let (mut files, mut folders) = (Vec::new(), vec![sources.to_owned()]);
    while let Some(folder) = folders.pop() {
        let read = || format!("read {}", folder.display());
        for entry in std::fs::read_dir(&folder).with_context(read)? {
            let path = entry.with_context(read)?.path();
            let extension = path.extension();
            if path.is_dir() {
                folders.push(path);
            } else if extension
                .is_some_and(|it| ["go", "mod", "sum"].iter().any(|known| it == *known))
            {
                files.push(path);
            }
        }
    }
    files.sort();
    let mut hasher = Sha256::new();
    for file in files {
        let name = file.strip_prefix(sources).unwrap_or(&file);
        hasher.update(name.as_os_str().as_encoded_bytes());
        hasher.update([0]);
        hasher.update(std::fs::read(&file).with_context(|| format!("read {}", file.display()))?);
    }
    Ok(hex::encode(&hasher.finalize()[..6]))
}
