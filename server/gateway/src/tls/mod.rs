//! What a gateway's port and its calls to backends have in common in TLS.

pub mod certificate;
mod file_check;
mod files;
mod spoken;

pub use file_check::check_files;
pub use files::{Stamps, certificates, certified, named};
#[cfg(test)]
pub use spoken::Version;
pub use spoken::{Side, Spoken, TlsError, is_true, texts};
