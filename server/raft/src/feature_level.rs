//! The feature levels that this binary supports.

use krakend_domain::{FEATURE_LEVEL, OLDEST_LEVEL, is_released_level};
use krakend_storage::ManagerIdentity;

/// This binary does not support the group's feature level.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeatureLevelError {
    #[error(
        "the group uses feature level {level}, this version supports {supported}: start a newer version; there is no way back below that level"
    )]
    Newer { level: u32, supported: u32 },
    #[error(
        "the group uses feature level {0}, which no release has: start the first release and raise it with `krakend-cluster-manager feature-level raise`, or restore a backup"
    )]
    Unreleased(u32),
}

/// Checks that this binary can apply the entries of a group at feature level `level`.
///
/// # Errors
/// The binary is too old, or the group predates the first release. Level 1 is accepted, because a group has it while forming.
pub fn check_level(level: u32) -> Result<(), FeatureLevelError> {
    let supported = supported_level();
    match level {
        _ if !is_released_level(level) => Err(FeatureLevelError::Unreleased(level)),
        _ if level > supported => Err(FeatureLevelError::Newer { level, supported }),
        _ => Ok(()),
    }
}

/// Records the level of a data directory's state in its identity, which a program checks before it opens any other file.
pub(crate) fn record_level(identity: &mut ManagerIdentity, level: u32) {
    if level >= OLDEST_LEVEL {
        identity.require_feature_level(level);
    }
}

/// Checks that this binary can read the data directory with this identity.
pub(crate) fn check_identity(identity: &ManagerIdentity) -> Result<(), FeatureLevelError> {
    identity.feature_level.map_or(Ok(()), check_level)
}

/// Returns the highest feature level that this binary supports: [`FEATURE_LEVEL`].
#[cfg(not(debug_assertions))]
pub fn supported_level() -> u32 {
    FEATURE_LEVEL
}

/// Returns the highest feature level that this binary supports: [`FEATURE_LEVEL`].
///
/// With `KRAKEND_FORGOTTEN_LEVELS=1` it returns the previous level, and the binary rejects newer features as that level's release
/// would. This is for testing mixed-version groups, and works in debug builds only.
#[cfg(debug_assertions)]
pub fn supported_level() -> u32 {
    static FORGOTTEN: std::sync::LazyLock<u32> = std::sync::LazyLock::new(|| {
        let levels = std::env::var("KRAKEND_FORGOTTEN_LEVELS").ok();
        let levels = levels.and_then(|it| it.parse().ok()).unwrap_or(0);
        if levels > 0 {
            tracing::error!(
                levels,
                "this manager takes itself for an earlier version: it is for tests only"
            );
        }
        levels
    });
    FEATURE_LEVEL.saturating_sub(*FORGOTTEN)
}
