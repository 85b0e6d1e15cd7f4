//! Supports `-` as a file name, meaning standard input or output.

use std::{
    fs,
    io::{self, ErrorKind, Read},
    path::Path,
    sync::OnceLock,
};

/// The contents of standard input. They are cached, because they can be read only once, but callers may read a file repeatedly.
static CACHED_STDIN: OnceLock<Vec<u8>> = OnceLock::new();

/// Whether a path stands for standard input or output.
pub fn is_stdio(path: &Path) -> bool {
    path == Path::new("-")
}

/// Whether there is something to read: a file, or standard input where the path is `-`.
pub fn exists(path: &Path) -> bool {
    is_stdio(path) || path.exists()
}

/// Reads a file, or standard input if the path is `-`.
///
/// # Errors
/// Reading fails, or standard input is empty.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    if !is_stdio(path) {
        return fs::read(path);
    }
    if let Some(bytes) = CACHED_STDIN.get() {
        return Ok(bytes.clone());
    }
    let mut bytes = Vec::new();
    io::stdin().lock().read_to_end(&mut bytes)?;
    if bytes.is_empty() {
        Err(io::Error::new(
            ErrorKind::UnexpectedEof,
            "standard input is empty",
        ))
    } else {
        Ok(CACHED_STDIN.get_or_init(|| bytes).clone())
    }
}
