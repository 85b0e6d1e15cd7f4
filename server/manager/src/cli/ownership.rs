//! Keeps a data directory usable for its service when root restores or recovers it.

use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use anyhow::Context;

/// Runs `replace`, then chowns everything in `dir` to the directory's previous owner.
pub async fn preserving_owner<T>(
    dir: &Path,
    replace: impl Future<Output = T>,
) -> anyhow::Result<T> {
    let owner = std::fs::metadata(dir).ok().map(|it| (it.uid(), it.gid()));
    let result = replace.await;
    let is_root = rustix::process::geteuid().is_root();
    if let Some((user, group)) = owner.filter(|it| is_root && it.0 != 0) {
        let chown_result = dir
            .canonicalize()
            .and_then(|it| chown_recursive(&it, user, group));
        chown_result.with_context(|| format!("giving {} back to user {user}", dir.display()))?;
    }
    Ok(result)
}

/// Does not follow links, because the directory's owner could have planted one.
fn chown_recursive(path: &Path, user: u32, group: u32) -> std::io::Result<()> {
    let metadata = std::fs::symlink_metadata(path)?;
    if metadata.is_dir() {
        for entry in std::fs::read_dir(path)? {
            chown_recursive(&entry?.path(), user, group)?;
        }
    } else if metadata.nlink() > 1 {
        return Ok(());
    }
    lchown(path, Some(user), Some(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn files_that_root_writes_go_to_the_directory_s_owner() {
        let dir = tempfile::tempdir().expect("a directory");
        // `lchown` succeeds only as root. For any other user the owner never differs, so the test passes trivially.
        let _ = lchown(dir.path(), Some(12_345), None);
        let (inner, file) = (dir.path().join("log"), dir.path().join("log/lock"));
        let write = async { std::fs::create_dir(&inner).and_then(|()| std::fs::write(&file, "")) };
        preserving_owner(dir.path(), write)
            .await
            .expect("given")
            .expect("written");
        let owner = |path: &Path| std::fs::metadata(path).expect("there").uid();
        assert_eq!([owner(&inner), owner(&file)], [owner(dir.path()); 2]);
    }
}
