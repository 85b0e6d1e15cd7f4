//! Reads XML documents into trees.

use std::borrow::Cow;

use compact_str::CompactString;
use encoding_rs::{Encoding, UTF_8};
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};

use crate::upstream::client::BackendCallError;

/// The maximum nesting depth of elements. Each level uses stack space, and no real document comes near this limit.
const MAX_DEPTH: usize = 500;

/// An XML element. Its namespace prefix is stored separately from its local name.
#[derive(Debug)]
pub struct XmlElement {
    pub prefix: CompactString,
    pub name: CompactString,
    pub attributes: Vec<(CompactString, String)>,
    pub nodes: Vec<XmlNode>,
}

#[derive(Debug)]
pub enum XmlNode {
    /// Text with the surrounding whitespace trimmed. It is never empty.
    Text(String),
    Element(XmlElement),
}

/// Parses the first element of a document. As in KrakenD, anything after it is ignored.
pub fn parse(document: &[u8]) -> Result<XmlElement, BackendCallError> {
    let invalid = |reason: String| BackendCallError::Decode(format!("invalid XML: {reason}"));
    let document = decode_charset(document).map_err(invalid)?;
    let mut reader = Reader::from_str(&document);
    let mut open_elements: Vec<XmlElement> = Vec::new();
    let mut text = String::new();
    loop {
        let event = reader
            .read_event()
            .map_err(|error| invalid(error.to_string()))?;
        match &event {
            Event::Text(content) => {
                text.push_str(&content.xml10_content());
                continue;
            }
            Event::GeneralRef(entity) => {
                let name = entity.xml10_content();
                let char = entity.resolve_char_ref().ok().flatten().map(String::from);
                let resolved = char.or_else(|| resolve_predefined_entity(&name).map(str::to_owned));
                text.push_str(
                    &resolved.ok_or_else(|| invalid(format!("unknown entity &{name};")))?,
                );
                continue;
            }
            _ => {}
        }
        // Any other event ends a run of text.
        if let Some(element) = open_elements.last_mut() {
            element.add_text(&text);
        }
        text.clear();
        let ended = match &event {
            Event::Start(start) | Event::Empty(start) => {
                if open_elements.len() == MAX_DEPTH {
                    return Err(invalid("its elements are nested too deeply".to_owned()));
                }
                open_elements.push(XmlElement::from_start_tag(start).map_err(invalid)?);
                matches!(event, Event::Empty(_))
            }
            Event::End(_) => true,
            Event::CData(content) => {
                if let Some(element) = open_elements.last_mut() {
                    element.add_text(&content.xml10_content());
                }
                false
            }
            Event::Eof => return Err(invalid("it ends too early".to_owned())),
            _ => false,
        };
        if let Some(element) = ended.then(|| open_elements.pop()).flatten() {
            match open_elements.last_mut() {
                Some(parent) => parent.nodes.push(XmlNode::Element(element)),
                None => return Ok(element),
            }
        }
    }
}

/// Decodes the document with the character encoding that its XML declaration names, by default UTF-8.
fn decode_charset(document: &[u8]) -> Result<Cow<'_, str>, String> {
    let head = document.get(..256).unwrap_or(document);
    let head = String::from_utf8_lossy(head);
    let declaration = head
        .split_once("<?xml")
        .and_then(|(_, it)| it.split("?>").next());
    let encoding_attribute = declaration.and_then(|it| it.split_once("encoding"));
    let label = encoding_attribute.and_then(|(_, rest)| rest.split(['"', '\'']).nth(1));
    let encoding = match label {
        Some(label) => Encoding::for_label(label.as_bytes())
            .ok_or_else(|| format!("unknown encoding {label:?}"))?,
        None => UTF_8,
    };
    if encoding == UTF_8 {
        let document = document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document);
        let text = std::str::from_utf8(document).map_err(|error| error.to_string())?;
        return Ok(text.into());
    }
    Ok(encoding.decode(document).0)
}

impl XmlElement {
    fn from_start_tag(start: &BytesStart<'_>) -> Result<Self, String> {
        let mut attributes = start.attributes();
        let attributes = attributes.with_checks(false).map(|attribute| {
            let attribute = attribute.map_err(|error| error.to_string())?;
            let value = attribute.normalized_value(XmlVersion::Implicit1_0);
            let value = value.map_err(|error| error.to_string())?.into_owned();
            Ok((attribute.key.local_name().into_inner().into(), value))
        });
        let prefix = start.name().prefix();
        Ok(XmlElement {
            prefix: prefix.map_or("", |it| it.into_inner()).into(),
            name: start.local_name().into_inner().into(),
            attributes: attributes.collect::<Result<_, String>>()?,
            nodes: Vec::new(),
        })
    }

    fn add_text(&mut self, text: &str) {
        let text = text.trim_matches(['\t', '\r', '\n', '\u{8}', ' ']);
        if !text.is_empty() {
            self.nodes.push(XmlNode::Text(text.to_owned()));
        }
    }

    pub fn attribute(&self, name: &str) -> &str {
        let found = self.attributes.iter().find(|(it, _)| it == name);
        found.map_or("", |(_, value)| value)
    }

    pub fn children(&self) -> impl Iterator<Item = &XmlElement> {
        self.nodes.iter().filter_map(|node| match node {
            XmlNode::Element(element) => Some(element),
            XmlNode::Text(_) => None,
        })
    }

    /// The element's own text, without that of its children.
    pub fn text(&self) -> String {
        let texts = self.nodes.iter().filter_map(|node| match node {
            XmlNode::Text(text) => Some(text.as_str()),
            XmlNode::Element(_) => None,
        });
        texts.collect()
    }
}
