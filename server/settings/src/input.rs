//! `-` in the place of a file: standard input or output.

use std::{
    fs,
    io::{self, ErrorKind, Read},
    path::Path,
    sync::OnceLock,
};

/// What came on standard input. It comes once, and programs look at their files again.
static CACHED_STDIN: OnceLock<Vec<u8>> = OnceLock::new();

/// Whether a path stands for standard input or output.
pub fn is_stdio(path: &Path) -> bool {
    path == Path::new("-")
}

/// Whether there is something to read: a file, or standard input where the path is `-`.
pub fn exists(path: &Path) -> bool {
    is_stdio(path) || path.exists()
}

/// What a file holds, or standard input where the path is `-`.
///
/// # Errors
/// It cannot be read, or nothing came.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    if !is_stdio(path) {
        return fs::read(path);
    }
    if let Some(bytes) = CACHED_STDIN.get() {
        return Ok(bytes.clone());
    }
    let mut bytes = Vec::new();
    io::stdin().lock().read_to_end(&mut bytes)?;
    match bytes.is_empty() {
        true => Err(io::Error::new(
            ErrorKind::UnexpectedEof,
            "standard input is empty",
        )),
        false => Ok(CACHED_STDIN.get_or_init(|| bytes).clone()),
    }
}
