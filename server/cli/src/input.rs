//! Reads the files that are named on the command line.

use std::path::Path;

use anyhow::Context;

pub fn read_text(file: &Path) -> anyhow::Result<String> {
    String::from_utf8(read_file(file)?).with_context(|| format!("{} is no text", file.display()))
}

pub(super) fn read_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    krakend_settings::read(path).with_context(|| format!("reading {}", path.display()))
}
