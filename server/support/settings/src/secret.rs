//! Reads files that contain a secret, such as the group's secret, a token or a key.

use std::{
    collections::BTreeSet,
    fs::{File, Permissions},
    io::{Cursor, ErrorKind, Read},
    os::{
        fd::AsFd,
        unix::fs::{MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
};

use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::{TextEncodingError, decode, is_stdio, read, text};

/// The maximum size of a secret file. Tokens have a few hundred characters, and keys a few thousand.
const MAX_FILE_BYTES: u64 = 64 << 10;
/// The permission bits that let users other than the owner and the group read or write a file.
const OTHERS_READ_WRITE: u32 = 0o006;
const GROUP_READ_WRITE: u32 = 0o060;

/// The contents of a secret file. They are never printed.
pub struct LoadedSecret {
    pub text: Zeroizing<String>,
    /// A warning if the file's permissions let other users read it.
    pub warning: Option<String>,
}

/// The reason why a secret cannot be read. No message contains any part of the secret.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("{} cannot be read: {source}", display_unless_secret(path))]
    Unreadable {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error(
        "{0} may be read by everybody on this machine (mode {mode:o}): run `chmod 600 {0}` (in Kubernetes `defaultMode: 0440`)",
        path.display()
    )]
    TooOpen { path: PathBuf, mode: u32 },
    #[error("{} is empty", .0.display())]
    Empty(PathBuf),
    #[error("{} is too large for a secret", .0.display())]
    TooLarge(PathBuf),
    #[error("{} is no text: {reason}", path.display())]
    NotText {
        path: PathBuf,
        reason: TextEncodingError,
    },
}

/// Formats a path, unless it looks like a secret. Users easily pass the secret itself instead of its file name, and it must not
/// reach a log.
fn display_unless_secret(path: &Path) -> String {
    const MIN_SECRET_CHARS: usize = 24;
    let name = path.to_string_lossy();
    let is_random =
        |part: &str| part.len() >= MIN_SECRET_CHARS && part.contains(|c: char| c.is_ascii_digit());
    if path.is_relative() && name.split(['/', '.']).any(is_random) {
        "a file whose name looks like the secret itself".to_owned()
    } else {
        name.into_owned()
    }
}

impl SecretError {
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Unreadable { source, .. } if source.kind() == ErrorKind::NotFound)
    }
}

/// Reads a secret from a file that must not be world-readable. Group access is allowed, because systemd's credentials and
/// Kubernetes' `fsGroup` rely on it. If the file belongs to this process's own account, group access is logged once.
///
/// # Errors
/// The file is missing, empty, world-readable, or not text.
pub fn read_secret(path: &Path) -> Result<LoadedSecret, SecretError> {
    read_with_mode_check(path, OTHERS_READ_WRITE)
}

/// Reads a token, which grants less than the group's secret and can be revoked. Scripts and mounted volumes often leave such a
/// file world-readable, so that only produces a warning.
///
/// # Errors
/// The file is missing, empty, or not text.
pub fn read_token(path: &Path) -> Result<LoadedSecret, SecretError> {
    read_with_mode_check(path, 0)
}

fn read_with_mode_check(path: &Path, forbidden_mode: u32) -> Result<LoadedSecret, SecretError> {
    let unreadable = |source| SecretError::Unreadable {
        path: path.into(),
        source,
    };
    // A pipe or a terminal counts as private, because this process is its only reader.
    let (mode, file): (u32, Box<dyn Read>) = if is_stdio(path) {
        let input = read(path).map(Zeroizing::new).map_err(unreadable)?;
        (0o600, Box::new(Cursor::new(input)))
    } else {
        let file = File::open(path).map_err(unreadable)?;
        let metadata = file.metadata().map_err(unreadable)?;
        let mode = metadata.permissions().mode() & 0o777;
        let mode = if metadata.is_file() { mode } else { 0o600 };
        // Do not warn about group access to another account's file: it is the only way for this process to read it, as with
        // Kubernetes' `fsGroup`.
        let mode = if metadata.uid() == rustix::process::geteuid().as_raw() {
            mode
        } else {
            mode & !GROUP_READ_WRITE
        };
        (mode, Box::new(file))
    };
    if mode & forbidden_mode != 0 {
        let path = path.into();
        return Err(SecretError::TooOpen { path, mode });
    }
    let mut bytes = Zeroizing::new(Vec::new());
    file.take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(SecretError::TooLarge(path.into()));
    }
    let text = decode(&bytes).map(Zeroizing::new);
    let text = text.map_err(|reason| SecretError::NotText {
        path: path.into(),
        reason,
    })?;
    let text = Zeroizing::new(text::normalize_whitespace(&text));
    if text.trim().is_empty() {
        return Err(SecretError::Empty(path.into()));
    }
    let warning = match mode {
        _ if mode & OTHERS_READ_WRITE != 0 => Some(format!(
            "{0} holds a token, and everybody on this machine may read it (mode {mode:o}): run `chmod 600 {0}`",
            path.display()
        )),
        _ if mode & GROUP_READ_WRITE != 0 => Some(format!(
            "{} holds a secret, and its group may read it (mode {mode:o}): make sure that nobody else is in that group",
            path.display()
        )),
        _ => None,
    };
    if let Some(warning) = warning.as_ref().filter(|_| is_first_warning(path)) {
        tracing::warn!("{warning}");
    }
    Ok(LoadedSecret { text, warning })
}

/// If standard output is a file, removes its permissions for other users. Call this before printing a secret, because `… > token`
/// creates a world-readable file.
pub fn restrict_stdout_permissions() {
    if let Ok(output) = std::io::stdout().as_fd().try_clone_to_owned() {
        restrict_permissions(&output.into());
    }
}

fn restrict_permissions(file: &File) {
    let metadata = file.metadata();
    let Some(metadata) = metadata.ok().filter(std::fs::Metadata::is_file) else {
        return;
    };
    let mode = metadata.permissions().mode();
    if mode & OTHERS_READ_WRITE != 0 {
        // This fails for another user's file, which then keeps the permissions that its owner chose.
        let _ = file.set_permissions(Permissions::from_mode(mode & !0o007));
    }
}

/// Returns true only the first time for each path, so that a file that is read repeatedly produces a single warning.
fn is_first_warning(path: &Path) -> bool {
    static WARNED_PATHS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let mut warned = WARNED_PATHS.lock();
    warned.insert(path.into())
}

/// Splits the contents of a file or variable into secrets, which are separated by whitespace or commas. Lines that begin with `#`
/// are comments.
pub fn split_secrets(text: &str) -> Vec<Zeroizing<String>> {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let parts = lines.flat_map(|line| line.split(|it: char| it.is_whitespace() || it == ','));
    parts
        .map(strip_whitespace)
        .filter(|it| !it.is_empty())
        .collect()
}

/// Removes all whitespace and invisible characters from a token, including line breaks inside it, which copying and pasting may
/// have added.
pub fn strip_whitespace(text: &str) -> Zeroizing<String> {
    let visible = text
        .chars()
        .filter(|it| !it.is_whitespace() && !text::is_invisible(*it));
    Zeroizing::new(visible.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_may_read_a_secret_and_everybody_may_not() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("token");
        let read = |bytes: &[u8], mode| {
            let _ = std::fs::remove_file(&path);
            std::fs::write(&path, bytes).expect("written");
            std::fs::set_permissions(&path, Permissions::from_mode(mode)).expect("set");
            read_secret(&path)
        };
        for (mode, warns) in [(0o600, false), (0o400, false), (0o440, true), (0o640, true)] {
            let secret = read(b"\xef\xbb\xbfabc\r\n", mode).expect("read");
            assert_eq!(secret.text.as_str(), "abc\n");
            assert_eq!(secret.warning.is_some(), warns, "{mode:o}");
        }
        for (bytes, mode, expected) in [
            (&b"abc"[..], 0o644, "chmod 600"),
            (b"abc", 0o604, "mode 604"),
            (b" \r\n", 0o600, "is empty"),
            (b"", 0o600, "is empty"),
            (b"ab\xff", 0o600, "no text"),
            (&[b'a'; 70_000], 0o600, "too large"),
        ] {
            let error = read(bytes, mode).err().expect("refused").to_string();
            assert!(
                error.contains(expected) && !error.contains("abc"),
                "{error}"
            );
            assert!(error.contains("token"), "{error}");
        }
        std::fs::write(&path, "abc").expect("written");
        std::fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("set");
        let token = read_token(&path).expect("read all the same");
        assert!(token.warning.is_some_and(|it| it.contains("chmod 600")));
        let missing = read_secret(&dir.path().join("none"));
        assert!(missing.err().is_some_and(|error| error.is_missing()));
    }

    #[test]
    fn a_file_into_which_a_secret_is_printed_is_no_longer_for_everybody() {
        let file = tempfile::tempfile().expect("a file");
        for (mode, expected) in [(0o644, 0o640), (0o666, 0o660), (0o600, 0o600)] {
            file.set_permissions(Permissions::from_mode(mode))
                .expect("set");
            restrict_permissions(&file);
            let metadata = file.metadata().expect("there");
            assert_eq!(metadata.permissions().mode() & 0o777, expected, "{mode:o}");
        }
    }

    #[test]
    fn a_token_that_was_wrapped_on_its_way_is_whole_again() {
        let token = strip_whitespace("\u{feff} kjt1.abc\r\n  def\u{200b}\u{a0}\n");
        assert_eq!(token.as_str(), "kjt1.abcdef");
    }

    #[test]
    fn a_secret_in_the_place_of_a_file_name_is_not_repeated() {
        let message = |path: &str| {
            read_secret(Path::new(path))
                .err()
                .expect("no file")
                .to_string()
        };
        let secret = "9f86d081884c7d659a2feaa0c55ad015";
        assert!(!message(secret).contains(secret));
        assert!(message("secrets/no-such-join-secret").contains("no-such-join-secret"));
    }
}
