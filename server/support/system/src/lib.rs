//! What both programs need from the operating system: private files, and file descriptors that idle connections cannot use up.

pub mod connection_limit;
pub mod open_files;
pub mod private_files;
