//! The directory in which one run of a benchmark stores its data and logs.

use std::path::Path;

use anyhow::{Context, Result, bail};

/// Runs `measure` in a new subdirectory of `base`, which is removed after success.
///
/// # Errors
/// The measurement fails or is interrupted. The directory then remains.
pub async fn in_run_dir<T>(
    base: &Path,
    name: &str,
    measure: impl AsyncFnOnce(&Path) -> Result<T>,
) -> Result<T> {
    let dir = base.join(format!("{name}-{}", std::process::id()));
    std::fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
    let dir = dir.canonicalize()?;
    let measured = tokio::select! {
        measured = measure(&dir) => measured,
        _ = tokio::signal::ctrl_c() => bail!("interrupted; data and logs are in {}", dir.display()),
    };
    let report = measured.with_context(|| format!("data and logs are in {}", dir.display()))?;
    std::fs::remove_dir_all(&dir)?;
    Ok(report)
}
