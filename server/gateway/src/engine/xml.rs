//! XML from backends and for clients. As with KrakenD an attribute is a member that begins with `-`, and text beside other
//! members is `#text`; an element that comes several times is a list.

use compact_str::CompactString;

use super::client::CallError;
use super::error_details::ErrorDetails;
use super::xml_tree::{self, Element, Part};
use crate::json::{Json, Object};

const TEXT: &str = "#text";
/// Of a document that would have no element, or several, at its top.
const ROOT: &str = "doc";

/// The first element of a document, under its name.
pub fn read(document: &[u8]) -> Result<Json, CallError> {
    let root = xml_tree::read(document)?;
    Ok(Object::from([(root.name.clone(), value(root))]).into())
}

fn value(element: Element) -> Json {
    let attributes = element.attributes.into_iter();
    let attributes = attributes.map(|(name, it)| (format!("-{name}").into(), Json::string(&it)));
    let mut members: Object = attributes.collect();
    // Text that comes before any member is the whole value, or wins over what comes later.
    let mut first = None;
    for part in element.parts {
        match part {
            Part::Text(text) if members.is_empty() => first = Some(Json::string(&text)),
            Part::Text(text) => drop(members.insert(TEXT.into(), Json::string(&text))),
            Part::Element(child) => add(&mut members, child.name.clone(), value(child)),
        }
    }
    match (first, members.is_empty()) {
        (first, true) => first.unwrap_or_else(|| Json::string("")),
        (Some(first), false) => {
            members.insert(TEXT.into(), first);
            members.into()
        }
        (None, false) => members.into(),
    }
}

fn add(members: &mut Object, name: CompactString, value: Json) {
    match members.get_mut(&name) {
        Some(Json::Array(all)) => all.push(value),
        Some(known) => {
            let first = std::mem::replace(known, Json::null());
            *known = Json::Array(vec![first, value]);
        }
        None => drop(members.insert(name, value)),
    }
}

/// The document for a client. Empty where KrakenD writes nothing: an attribute cannot hold an object.
///
/// Recurses: the caller bounds the depth.
pub fn write(data: Json) -> String {
    let mut members = data.into_object().unwrap_or_default();
    for (name, value) in &mut members {
        if let Some(details) = ErrorDetails::read(name, value) {
            *value = Json::string(&details.document());
        }
    }
    let stands_alone = |value: &Json| {
        let items = value.clone().into_array();
        items.is_none_or(|items| items.iter().all(Json::is_object))
    };
    let only = match members.len() {
        1 => members.pop_first(),
        _ => None,
    };
    let (name, value) = match only {
        Some((name, value)) if stands_alone(&value) => (name, value),
        Some(only) => (ROOT.into(), Object::from([only]).into()),
        None => (ROOT.into(), members.into()),
    };
    let mut out = String::new();
    match push(&mut out, &name, value) {
        Some(()) => out,
        None => String::new(),
    }
}

/// Writes an element; `None` for what XML cannot say.
fn push(out: &mut String, name: &str, value: Json) -> Option<()> {
    if value.is_array() {
        let items = value.into_array()?;
        if items.is_empty() {
            push_parts(out, &["<", name, "/>"]);
        }
        for item in items {
            push(out, name, item)?;
        }
        return Some(());
    }
    push_parts(out, &["<", name]);
    if !value.is_object() {
        match &*plain(&value)? {
            "" => out.push_str("/>"),
            text => push_parts(out, &[">", text, "</", name, ">"]),
        }
        return Some(());
    }
    let members = value.into_object()?;
    let is_attribute = |name: &str| name.len() > 1 && name.starts_with('-');
    let (attributes, mut inner): (Vec<_>, Vec<_>) = members
        .into_iter()
        .partition(|(name, _)| is_attribute(name));
    for (name, value) in &attributes {
        if value.is_null() {
            return None;
        }
        push_parts(out, &[" ", &name[1..], "=\"", &plain(value)?, "\""]);
    }
    if inner.is_empty() {
        out.push_str("/>");
        return Some(());
    }
    out.push('>');
    if let Some(at) = inner.iter().position(|(name, _)| name == TEXT) {
        let (_, text) = inner.remove(at);
        out.push_str(&plain(&text)?);
    }
    for (name, value) in inner {
        push(out, &name, value)?;
    }
    push_parts(out, &["</", name, ">"]);
    Some(())
}

fn push_parts(out: &mut String, parts: &[&str]) {
    parts.iter().for_each(|part| out.push_str(part));
}

/// A value without parts, escaped.
fn plain(value: &Json) -> Option<String> {
    if value.is_null() {
        return Some(String::new());
    }
    if let Some(text) = value.as_str() {
        let text = text
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;");
        return Some(text.replace('"', "&quot;").replace('\'', "&apos;"));
    }
    let scalar = value
        .as_float()
        .or_else(|| value.as_number().map(str::to_owned));
    scalar.or_else(|| value.as_bool().map(|it| it.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_read_as_krakend_reads_them() {
        for (document, expected) in [
            ("<?xml version='1.0'?><!-- c --><a/>", r#"{"a":""}"#),
            ("<a> x &amp; &#121; </a><b/>", r#"{"a":"x \u0026 y"}"#),
            (
                r#"<a i="1" n:j="2">x</a>"#,
                r##"{"a":{"#text":"x","-i":"1","-j":"2"}}"##,
            ),
            (
                "<a>t<b>1</b><b>2</b><n:c/></a>",
                r##"{"a":{"#text":"t","b":["1","2"],"c":""}}"##,
            ),
            ("<a><b/>t<!-- -->u</a>", r##"{"a":{"#text":"u","b":""}}"##),
            ("<a><![CDATA[<x> ]]></a>", r#"{"a":"\u003cx\u003e"}"#),
        ] {
            let read =
                read(document.as_bytes()).unwrap_or_else(|error| panic!("{document}: {error}"));
            assert_eq!(read.to_bytes(), expected, "{document}");
        }
        let latin = b"<?xml version=\"1.0\" encoding=\"iso-8859-1\"?><a>\xe9</a>";
        assert_eq!(read(latin).unwrap().to_bytes(), r#"{"a":"é"}"#);
        let deep = "<a>".repeat(1_000_000);
        for wrong in ["", "3", "<a>", "<a></b>", "<a>&x;</a>", &deep] {
            assert!(read(wrong.as_bytes()).is_err());
        }
    }

    #[test]
    fn documents_are_written_as_krakend_writes_them() {
        for (data, expected) in [
            (r#"{}"#, "<doc/>"),
            (r#"{"a":1,"b":null}"#, "<doc><a>1</a><b/></doc>"),
            (
                r#"{"a":[{"x":1},{"x":"<"}]}"#,
                "<a><x>1</x></a><a><x>&lt;</x></a>",
            ),
            (
                r#"{"a":[1,[2,true]]}"#,
                "<doc><a>1</a><a>2</a><a>true</a></doc>",
            ),
            (
                r##"{"a":{"-i":"1","#text":"t","b":[]}}"##,
                r#"<a i="1">t<b/></a>"#,
            ),
            (r#"{"a":{"-i":"1"}}"#, r#"<a i="1"/>"#),
            (r#"{"a":{"-i":{}}}"#, ""),
        ] {
            assert_eq!(write(Json::read(&data.into()).unwrap()), expected, "{data}");
        }
    }
}
