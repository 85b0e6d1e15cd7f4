//! The headers and the time that an operation needs, apart from its parameters.

use super::document::{ApiDocument, Operation};

/// HTTP's own headers, which documents do not declare. None of them is a credential.
const STANDARD_HEADERS: [&str; 8] = [
    "Accept",
    "Accept-Encoding",
    "Accept-Language",
    "If-Match",
    "If-None-Match",
    "If-Unmodified-Since",
    "Origin",
    "User-Agent",
];
const READ_HEADERS: [&str; 5] = [
    "Cache-Control",
    "If-Modified-Since",
    "If-Range",
    "Last-Event-ID",
    "Range",
];
const BODY_HEADERS: [&str; 3] = ["Content-Encoding", "Content-Length", "Content-Type"];

const STREAM_TYPES: [&str; 5] = [
    "text/event-stream",
    "application/x-ndjson",
    "application/jsonl",
    "application/json-seq",
    "multipart/x-mixed-replace",
];
const FILE_TYPES: [&str; 7] = [
    "multipart/form-data",
    "application/octet-stream",
    "application/pdf",
    "application/zip",
    "audio/",
    "image/",
    "video/",
];

pub fn standard_headers(operation: &Operation<'_>) -> impl Iterator<Item = &'static str> + use<> {
    let of_method = match operation.method.as_str() {
        "GET" => &READ_HEADERS[..],
        _ => &BODY_HEADERS[..],
    };
    STANDARD_HEADERS.iter().chain(of_method).copied()
}

/// The endpoint's `timeout`, if the usual few seconds would cut off a declared stream or file.
pub fn timeout(document: &ApiDocument, operation: &Operation<'_>) -> Option<&'static str> {
    let types = media_types(document, operation);
    let has_any = |prefixes: &[&str]| {
        types
            .iter()
            .any(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
    };
    if has_any(&STREAM_TYPES) {
        return Some("1h");
    }
    has_any(&FILE_TYPES).then_some("5m")
}

/// The media types of an operation's request and responses, in lower case.
fn media_types(document: &ApiDocument, operation: &Operation<'_>) -> Vec<String> {
    let definition = operation.definition;
    let responses = definition["responses"]
        .as_object()
        .into_iter()
        .flat_map(|responses| responses.values());
    let messages = responses.chain([&definition["requestBody"]]);
    let contents =
        messages.filter_map(|message| document.resolve(message).ok()?["content"].as_object());
    let openapi_3 = contents.flat_map(|content| content.keys().map(String::as_str));
    let lists = ["consumes", "produces"].map(|name| document.swagger_list(operation, name));
    let swagger_2 = lists.into_iter().flatten();
    openapi_3
        .chain(swagger_2)
        .map(str::to_ascii_lowercase)
        .collect()
}
