//! Reads XML documents into trees.

use std::borrow::Cow;

use compact_str::CompactString;
use encoding_rs::{Encoding, UTF_8};
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};

use super::client::CallError;

/// Elements within each other. Each costs stack, and no document of any use comes near.
const MAX_DEPTH: usize = 500;

/// An element without the prefix of its name, which stands beside it.
#[derive(Debug)]
pub struct Element {
    pub prefix: CompactString,
    pub name: CompactString,
    pub attributes: Vec<(CompactString, String)>,
    pub parts: Vec<Part>,
}

#[derive(Debug)]
pub enum Part {
    /// Without the blanks around it, and never empty.
    Text(String),
    Element(Element),
}

/// The first element of a document; what follows is ignored, as KrakenD does.
pub fn read(document: &[u8]) -> Result<Element, CallError> {
    let wrong = |why: String| CallError::Decode(format!("invalid XML: {why}"));
    let document = decoded(document).map_err(wrong)?;
    let mut reader = Reader::from_str(&document);
    let mut open: Vec<Element> = Vec::new();
    let mut text = String::new();
    loop {
        let event = reader
            .read_event()
            .map_err(|error| wrong(error.to_string()))?;
        match &event {
            Event::Text(part) => {
                text.push_str(&part.xml10_content());
                continue;
            }
            Event::GeneralRef(entity) => {
                let name = entity.xml10_content();
                let char = entity.resolve_char_ref().ok().flatten().map(String::from);
                let meant = char.or_else(|| resolve_predefined_entity(&name).map(str::to_owned));
                text.push_str(&meant.ok_or_else(|| wrong(format!("unknown entity &{name};")))?);
                continue;
            }
            _ => {}
        }
        // Any other event ends a run of text.
        if let Some(element) = open.last_mut() {
            element.add_text(&text);
        }
        text.clear();
        let ended = match &event {
            Event::Start(start) | Event::Empty(start) => {
                if open.len() == MAX_DEPTH {
                    return Err(wrong("its elements are nested too deeply".to_owned()));
                }
                open.push(Element::begin(start).map_err(wrong)?);
                matches!(event, Event::Empty(_))
            }
            Event::End(_) => true,
            Event::CData(part) => {
                if let Some(element) = open.last_mut() {
                    element.add_text(&part.xml10_content());
                }
                false
            }
            Event::Eof => return Err(wrong("it ends too early".to_owned())),
            _ => false,
        };
        if let Some(element) = ended.then(|| open.pop()).flatten() {
            match open.last_mut() {
                Some(parent) => parent.parts.push(Part::Element(element)),
                None => return Ok(element),
            }
        }
    }
}

/// The text, by the encoding that its first line names.
fn decoded(document: &[u8]) -> Result<Cow<'_, str>, String> {
    let head = document.get(..256).unwrap_or(document);
    let head = String::from_utf8_lossy(head);
    let declaration = head
        .split_once("<?xml")
        .and_then(|(_, it)| it.split("?>").next());
    let named = declaration.and_then(|it| it.split_once("encoding"));
    let label = named.and_then(|(_, rest)| rest.split(['"', '\'']).nth(1));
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

impl Element {
    fn begin(start: &BytesStart<'_>) -> Result<Self, String> {
        let mut attributes = start.attributes();
        let attributes = attributes.with_checks(false).map(|attribute| {
            let attribute = attribute.map_err(|error| error.to_string())?;
            let value = attribute.normalized_value(XmlVersion::Implicit1_0);
            let value = value.map_err(|error| error.to_string())?.into_owned();
            Ok((attribute.key.local_name().into_inner().into(), value))
        });
        let prefix = start.name().prefix();
        Ok(Element {
            prefix: prefix.map_or("", |it| it.into_inner()).into(),
            name: start.local_name().into_inner().into(),
            attributes: attributes.collect::<Result<_, String>>()?,
            parts: Vec::new(),
        })
    }

    fn add_text(&mut self, text: &str) {
        let text = text.trim_matches(['\t', '\r', '\n', '\u{8}', ' ']);
        if !text.is_empty() {
            self.parts.push(Part::Text(text.to_owned()));
        }
    }

    pub fn attribute(&self, name: &str) -> &str {
        let found = self.attributes.iter().find(|(it, _)| it == name);
        found.map_or("", |(_, value)| value)
    }

    pub fn children(&self) -> impl Iterator<Item = &Element> {
        self.parts.iter().filter_map(|part| match part {
            Part::Element(element) => Some(element),
            Part::Text(_) => None,
        })
    }

    /// Its own text, without that of its children.
    pub fn text(&self) -> String {
        let texts = self.parts.iter().filter_map(|part| match part {
            Part::Text(text) => Some(text.as_str()),
            Part::Element(_) => None,
        });
        texts.collect()
    }
}
