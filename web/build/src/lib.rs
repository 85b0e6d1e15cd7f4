//! Builds the dashboard, for `cargo xtask web` and for the manager's build script.
//!
//! Cargo compiles `krakend-web` for `wasm32-unknown-unknown`, wasm-bindgen generates the JavaScript glue, wasm-opt shrinks the
//! module if it is installed, npm bundles the text editor, and each file name gets a content hash. The slow parts (the dependencies and
//! wasm-bindgen) are cached in the user's cache directory, so a fresh clone builds only the dashboard itself.

mod artifacts;
mod assets;
mod bindgen;
mod editor;
mod inputs;
mod toolchain;

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail};

pub use artifacts::{Artifact, BuildObserver, run_build};
pub use assets::read_manifest;
pub use bindgen::build_command as bindgen_build_command;

/// The oldest wasm-opt release that is used. Release 108 exports the wrong table if a module has two, which leaves the page
/// blank.
const MIN_WASM_OPT_RELEASE: u32 = 116;

/// The crates of this repository that the dashboard consists of.
const WORKSPACE_CRATES: [&str; 3] = ["krakend-web", "krakend-api", "krakend-format"];

/// How to build the dashboard.
#[derive(Clone, Copy, Default)]
pub struct DashboardOptions<'o> {
    /// Leaves it unoptimised and uncompressed: ten times the download, which suits only loopback.
    pub quick: bool,
    /// Builds even if nothing changed.
    pub force: bool,
    pub observer: BuildObserver<'o>,
}

/// Whether `dist` holds a dashboard that is fit for a release.
pub fn is_optimised(dist: &Path) -> bool {
    read_manifest(dist).is_ok_and(|manifest| !manifest.is_quick)
}

/// Builds the dashboard of the repository `root` into `dist`, unless that is up to date.
///
/// # Errors
/// A missing tool (the message names the command that installs it), or a failed build.
pub fn build(root: &Path, dist: &Path, options: DashboardOptions<'_>) -> Result<()> {
    let started = Instant::now();
    let cache = cache_dir()?;
    let _lock = lock_cache(&cache)?;
    let editor = editor::bundle_if_possible(&root.join("web/editor"), &cache)?;
    let digest = format!("{} editor={}", inputs::digest(root)?, editor.is_some());
    if !options.force && inputs::is_current(dist, &digest) && (options.quick || is_optimised(dist))
    {
        eprintln!("dashboard: up to date");
        return Ok(());
    }
    if editor.is_some() && !options.quick {
        editor::type_check(&cache)?;
    }
    let toolchain = toolchain::find()?;
    let bindgen = bindgen::ensure_built(root, &cache, options.observer)?;
    let wasm = compile(root, &toolchain, &cache, options)?;
    let work_dir = create_work_dir(&cache)?;
    bindgen.generate(&wasm, &work_dir)?;
    if !options.quick {
        shrink(&work_dir.join("app_bg.wasm"))?;
    }
    assets::write(&root.join("web"), &work_dir, editor, dist, options.quick)?;
    inputs::write_stamp(dist, &digest)?;
    std::fs::remove_dir_all(&work_dir).with_context(|| format!("remove {}", work_dir.display()))?;
    eprintln!(
        "dashboard: built in {:.0} s",
        started.elapsed().as_secs_f32()
    );
    Ok(())
}

/// Checks the types of the text editor's sources, which a quick build leaves out. Without npm there is no editor.
///
/// # Errors
/// The editor cannot be bundled, or has a type error.
pub fn type_check_editor(root: &Path) -> Result<()> {
    let cache = cache_dir()?;
    let _lock = lock_cache(&cache)?;
    if editor::bundle_if_possible(&root.join("web/editor"), &cache)?.is_none() {
        return Ok(());
    }
    editor::type_check(&cache)
}

/// Returns the directory `krakend-cluster-manager` in `$XDG_CACHE_HOME` or `~/.cache`. It caches slow build artifacts for all
/// clones of the repository.
///
/// # Errors
/// Neither `XDG_CACHE_HOME` nor the home directory is known.
pub fn cache_dir() -> Result<PathBuf> {
    let xdg_cache = std::env::var_os("XDG_CACHE_HOME")
        .filter(|dir| !dir.is_empty())
        .map(PathBuf::from);
    let base = xdg_cache.or_else(|| std::env::home_dir().map(|home| home.join(".cache")));
    Ok(base
        .context("neither XDG_CACHE_HOME nor HOME is set: set one")?
        .join("krakend-cluster-manager"))
}

/// Whether this machine has a compiler for the dashboard.
pub fn can_compile() -> bool {
    toolchain::find().is_ok()
}

/// Locks the cache until the returned file is dropped. All clones build in the same directory, so only one may build at a time.
fn lock_cache(cache: &Path) -> Result<File> {
    let path = cache.join("web.lock");
    let file = std::fs::create_dir_all(cache).and_then(|()| File::create(&path));
    file.and_then(|file| file.lock().map(|()| file))
        .with_context(|| format!("lock {}", path.display()))
}

/// Returns a cargo command without the environment variables of the enclosing build. Inherited flags would force a full rebuild,
/// or select another target.
fn cargo() -> Command {
    const INHERITED_ENV_PREFIXES: [&str; 10] = [
        "RUSTFLAGS",
        "RUSTC_WRAPPER",
        "RUSTC_WORKSPACE_WRAPPER",
        "CARGO_ENCODED_RUSTFLAGS",
        "CARGO_TARGET_",
        "CARGO_BUILD_TARGET",
        "CARGO_CFG_",
        "CARGO_FEATURE_",
        "CARGO_PROFILE_",
        "LD_LIBRARY_PATH",
    ];
    let mut cargo = Command::new("cargo");
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if INHERITED_ENV_PREFIXES
            .iter()
            .any(|prefix| text.starts_with(prefix))
        {
            cargo.env_remove(&name);
        }
    }
    cargo
}

fn create_work_dir(cache: &Path) -> Result<PathBuf> {
    let dir = cache.join(format!("web-{}", std::process::id()));
    std::fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
    Ok(dir)
}

fn compile(
    root: &Path,
    toolchain: &toolchain::WasmToolchain,
    cache: &Path,
    options: DashboardOptions<'_>,
) -> Result<PathBuf> {
    let target_dir = cache.join(format!("wasm-{}", toolchain.cache_key()));
    let profile = if options.quick { "web-quick" } else { "web" };
    // Clean the workspace crates first. All clones share this directory and cargo detects changes by modification time, so it
    // could mistake another clone's artifacts for up-to-date ones.
    let mut clean = cargo();
    clean
        .current_dir(root)
        .args(["clean", "--quiet", "--profile", profile])
        .args(["--target", toolchain::TARGET, "--target-dir"])
        .arg(&target_dir);
    for package in WORKSPACE_CRATES {
        clean.args(["--package", package]);
    }
    run_tool(&mut clean, "forget the dashboard's last build")?;
    let mut build = cargo();
    build
        .current_dir(root)
        .args(["build", "--package", "krakend-web", "--profile", profile])
        .args(["--target", toolchain::TARGET, "--target-dir"])
        .arg(&target_dir);
    run_build(&mut build, options.observer).context("build the dashboard")?;
    Ok(target_dir
        .join(toolchain::TARGET)
        .join(profile)
        .join("krakend-web.wasm"))
}

/// Shrinks the module in place. Without wasm-opt it stays a little larger, and works the same.
fn shrink(wasm: &Path) -> Result<()> {
    let Some(release) = wasm_opt_release() else {
        eprintln!("dashboard: no wasm-opt on the PATH, the module stays a little larger");
        return Ok(());
    };
    if release < MIN_WASM_OPT_RELEASE {
        eprintln!(
            "dashboard: wasm-opt {release} is too old (from {MIN_WASM_OPT_RELEASE} on), the module stays a little larger"
        );
        return Ok(());
    }
    // The features that rustc uses by default for this target.
    let features = [
        "bulk-memory",
        "mutable-globals",
        "multivalue",
        "nontrapping-float-to-int",
        "reference-types",
        "sign-ext",
    ];
    let mut tool = Command::new("wasm-opt");
    tool.arg("-Oz")
        .args(features.map(|f| format!("--enable-{f}")))
        .arg(wasm)
        .arg("-o")
        .arg(wasm);
    run_tool(&mut tool, "shrink the module")
}

/// Parses the release number from output such as `wasm-opt version 108`. Returns `None` if wasm-opt is not installed.
fn wasm_opt_release() -> Option<u32> {
    let out = Command::new("wasm-opt").arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    text.split_whitespace().find_map(|word| word.parse().ok())
}

/// Runs a tool with its output passed on to standard error.
fn run_tool(tool: &mut Command, purpose: &str) -> Result<()> {
    let name = tool.get_program().to_string_lossy().into_owned();
    let status = match tool.stdout(std::io::stderr()).status() {
        Err(error) if error.kind() == ErrorKind::NotFound => bail!("{name} is needed to {purpose}"),
        status => status.with_context(|| format!("{purpose}: {name} could not be started"))?,
    };
    if !status.success() {
        bail!("{purpose}: {name} ended with {status}; its messages are above");
    }
    Ok(())
}
