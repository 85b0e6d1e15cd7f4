//! Checks the files that a document names, without running a script or opening a socket.

use std::io;

use krakend_document::short_namespace;

use super::convert::as_krakend_reads;
use super::namespaces::is_read_at;
use super::report::{Report, Strictness};
use super::source;
use super::walk::{Object, Walk};
use crate::layers::{self, Level, Notes, Weight};
use crate::tls;

/// Findings about the scripts, key sets, GraphQL queries and certificates that a document names.
///
/// `read` gets each path as it is written. A file that it cannot read is a `missing-file` warning, and a broken one is a
/// `bad-file` error. Mistakes in the document itself are left to [`crate::check`].
pub fn check_files(
    document: &[u8],
    strictness: Strictness,
    read: &dyn Fn(&str) -> io::Result<Vec<u8>>,
) -> Report {
    let Ok(source::Source { text, value, .. }) = source::read(document) else {
        return Report::default();
    };
    let value = as_krakend_reads(&value);
    let Some(root) = Object::new(&value, String::new()) else {
        return Report::default();
    };
    let mut walk = Walk::new(strictness);
    let mut notes = Notes::default();
    tls::check_files(&value, read, &mut notes);
    report(&mut walk, "", notes);
    check_level(&mut walk, &root, Level::Service, read);
    for endpoint in root.objects("endpoints") {
        check_level(&mut walk, &endpoint, Level::Endpoint, read);
        for backend in endpoint.objects("backend") {
            check_level(&mut walk, &backend, Level::Backend, read);
        }
    }
    walk.report(text)
}

fn check_level(walk: &mut Walk, object: &Object<'_>, level: Level, read: layers::ReadFile<'_>) {
    let Some(extra) = object.object("extra_config") else {
        return;
    };
    for (name, options) in extra.map {
        if is_read_at(&extra, name, level.name()) {
            let mut notes = Notes::default();
            layers::check_files(short_namespace(name), options, read, &mut notes);
            report(walk, &extra.to(name), notes);
        }
    }
}

fn report(walk: &mut Walk, base: &str, notes: Notes) {
    for note in notes.found {
        let pointer = format!("{base}{}", note.pointer);
        match note.weight {
            Weight::MissingFile => walk.warn_at_value("missing-file", pointer, note.message),
            Weight::Error | Weight::Lack if walk.is_lenient() => {}
            Weight::Broken | Weight::Error | Weight::Lack => {
                walk.error("bad-file", pointer, note.message)
            }
            Weight::Ignored
            | Weight::Doubt
            | Weight::Warning
            | Weight::UnknownOption
            | Weight::NeedsEmbedded => walk.warn_at_value("bad-file", pointer, note.message),
        }
    }
}
