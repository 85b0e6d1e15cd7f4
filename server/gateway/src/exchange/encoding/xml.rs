//! Converts XML from backends to JSON, and JSON to XML for clients. As in KrakenD, an attribute is a member whose name begins
//! with `-`, text next to other members is `#text`, and a repeated element is a list.

use compact_str::CompactString;

use super::error_details::BackendErrorDetails;
use super::xml_tree::{self, XmlElement, XmlNode};
use crate::base::json::{JsonObject, LazyJson};
use crate::base::working_memory;
use crate::upstream::client::BackendCallError;

const TEXT_KEY: &str = "#text";
/// The name of the root element for data that would otherwise have no top-level element, or several.
const DEFAULT_ROOT: &str = "doc";

/// Parses a document into an object with one member: its first element, keyed by the element's name.
pub fn read(document: &[u8]) -> Result<LazyJson, BackendCallError> {
    let root = xml_tree::parse(document)?;
    Ok(JsonObject::from([(root.name.clone(), element_to_json(root))]).into())
}

fn element_to_json(element: XmlElement) -> LazyJson {
    let attributes = element.attributes.into_iter();
    let attributes =
        attributes.map(|(name, it)| (format!("-{name}").into(), LazyJson::string(&it)));
    let mut members: JsonObject = attributes.collect();
    // Text that precedes all members becomes the whole value if no member follows. Otherwise it becomes `#text`, and wins over
    // later text.
    let mut leading_text = None;
    for node in element.nodes {
        match node {
            XmlNode::Text(text) if members.is_empty() => {
                leading_text = Some(LazyJson::string(&text))
            }
            XmlNode::Text(text) => drop(members.insert(TEXT_KEY.into(), LazyJson::string(&text))),
            XmlNode::Element(child) => {
                add_member(&mut members, child.name.clone(), element_to_json(child))
            }
        }
    }
    match (leading_text, members.is_empty()) {
        (leading_text, true) => leading_text.unwrap_or_else(|| LazyJson::string("")),
        (Some(leading_text), false) => {
            members.insert(TEXT_KEY.into(), leading_text);
            members.into()
        }
        (None, false) => members.into(),
    }
}

fn add_member(members: &mut JsonObject, name: CompactString, value: LazyJson) {
    match members.get_mut(&name) {
        Some(LazyJson::Array(all)) => all.push(value),
        Some(existing) => {
            let first = std::mem::replace(existing, LazyJson::null());
            *existing = LazyJson::Array(vec![first, value]);
        }
        None => drop(members.insert(name, value)),
    }
}

/// Renders data as an XML document. As in KrakenD, the result is empty if XML cannot represent the data, such as an object in an
/// attribute.
///
/// This function is recursive, so the caller must bound the depth.
pub fn write(data: LazyJson) -> String {
    let mut members = data.into_object().unwrap_or_default();
    for (name, value) in &mut members {
        if let Some(details) = BackendErrorDetails::from_member(name, value) {
            *value = LazyJson::string(&details.to_xml());
        }
    }
    let can_be_root = |value: &LazyJson| {
        let items = value.clone().into_array();
        items.is_none_or(|items| items.iter().all(LazyJson::is_object))
    };
    let only = match members.len() {
        1 => members.pop_first(),
        _ => None,
    };
    let (name, value) = match only {
        Some((name, value)) if can_be_root(&value) => (name, value),
        Some(only) => (DEFAULT_ROOT.into(), JsonObject::from([only]).into()),
        None => (DEFAULT_ROOT.into(), members.into()),
    };
    let mut out = String::new();
    match push_element(&mut out, &name, value) {
        Some(()) => out,
        None => String::new(),
    }
}

/// Writes an element. Returns `None` if XML cannot represent the value.
fn push_element(out: &mut String, name: &str, value: LazyJson) -> Option<()> {
    if value.is_array() {
        let items = value.into_array()?;
        if items.is_empty() {
            push_parts(out, &["<", name, "/>"]);
        }
        for item in items {
            push_element(out, name, item)?;
        }
        return Some(());
    }
    push_parts(out, &["<", name]);
    if !value.is_object() {
        match &*escaped_scalar(&value)? {
            "" => push_parts(out, &["/>"]),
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
        push_parts(
            out,
            &[" ", &name[1..], "=\"", &escaped_scalar(value)?, "\""],
        );
    }
    if inner.is_empty() {
        push_parts(out, &["/>"]);
        return Some(());
    }
    push_parts(out, &[">"]);
    if let Some(index) = inner.iter().position(|(name, _)| name == TEXT_KEY) {
        let (_, text) = inner.remove(index);
        push_parts(out, &[&escaped_scalar(&text)?]);
    }
    for (name, value) in inner {
        push_element(out, &name, value)?;
    }
    push_parts(out, &["</", name, ">"]);
    Some(())
}

fn push_parts(out: &mut String, parts: &[&str]) {
    // A list repeats its name for each item, so the output can be thousands of times as long as the data.
    working_memory::reserve(out, parts.iter().map(|it| it.len()).sum());
    parts.iter().for_each(|part| out.push_str(part));
}

/// Formats a scalar as escaped XML text. Returns `None` for an object or an array.
fn escaped_scalar(value: &LazyJson) -> Option<String> {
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
        .format_float()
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
        for invalid in ["", "3", "<a>", "<a></b>", "<a>&x;</a>", &deep] {
            assert!(read(invalid.as_bytes()).is_err());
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
            assert_eq!(
                write(LazyJson::parse(&data.into()).unwrap()),
                expected,
                "{data}"
            );
        }
    }
}
