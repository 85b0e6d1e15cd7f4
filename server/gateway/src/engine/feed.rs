//! Feeds from backends: RSS, Atom and JSON Feed come out alike, as with KrakenD.

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use serde_json::{Map, Value, json};

use super::client::CallError;
use super::xml_tree::{self, Element};
use crate::json::Json;

/// Prefixes of names that belong to the feed's own.
const OWN: [&str; 4] = ["", "rss", "rdf", "content"];

pub fn read(document: &[u8]) -> Result<Json, CallError> {
    let start = document.iter().find(|byte| !byte.is_ascii_whitespace());
    let feed = if start == Some(&b'{') {
        let wrong = |error: serde_json::Error| CallError::Decode(error.to_string());
        from_json(&serde_json::from_slice(document).map_err(wrong)?)
    } else {
        let root = xml_tree::read(document)?;
        match root.name.to_lowercase().as_str() {
            "rss" | "rdf" => from_rss(&root),
            "feed" => from_atom(&root),
            other => {
                let message = format!("{other:?} is not an RSS or Atom feed");
                return Err(CallError::Decode(message));
            }
        }
    };
    Ok(Json::of(&feed))
}

/// Members that are there even when the feed has nothing for them.
fn feed(kind: &str, texts: [(&str, String); 6], items: Vec<Value>) -> Value {
    let mut feed =
        json!({"type": kind, "items": items, "author": null, "categories": null, "custom": null});
    for (name, text) in texts {
        feed[name] = text.into();
    }
    feed
}

fn from_rss(root: &Element) -> Value {
    let mut channel: Vec<&Element> = Vec::new();
    // Old versions have the items beside the channel.
    for child in root.children() {
        match child.name.to_lowercase().as_str() {
            "channel" => channel.extend(child.children()),
            _ => channel.push(child),
        }
    }
    let own = |name: &str| text(&channel, "", name);
    let or_dc = |name: &str, dc: &str| {
        Some(own(name))
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| text(&channel, "dc", dc))
    };
    let items = named(&channel, "item").map(rss_item);
    let texts = [
        ("title", or_dc("title", "title")),
        ("description", own("description")),
        ("copyright", or_dc("copyright", "rights")),
        ("language", or_dc("language", "language")),
        ("published", own("pubdate")),
        ("updated", or_dc("lastbuilddate", "date")),
    ];
    let mut feed = feed("rss", texts, items.collect());
    let editor = or_dc("managingeditor", "");
    let author = [
        editor,
        own("webmaster"),
        text(&channel, "dc", "author"),
        text(&channel, "dc", "creator"),
        text(&channel, "itunes", "author"),
    ];
    if let Some(author) = author.iter().find(|it| !it.is_empty()) {
        feed["author"] = person(author);
    }
    let categories: Vec<_> = named(&channel, "category").map(|it| it.text()).collect();
    if !categories.is_empty() {
        feed["categories"] = categories.into();
    }
    if let Some(image) = named(&channel, "image").next() {
        let parts: Vec<_> = image.children().collect();
        feed["img_url"] = text(&parts, "", "url").into();
    }
    feed
}

fn rss_item(item: &Element) -> Value {
    let parts: Vec<_> = item.children().collect();
    let own = |name: &str| text(&parts, "", name);
    let dc = |name: &str| text(&parts, "dc", name);
    let or =
        |first: String, other: &dyn Fn() -> String| if first.is_empty() { other() } else { first };
    let mut told = Map::new();
    put(&mut told, "title", or(own("title"), &|| dc("title")));
    put(
        &mut told,
        "description",
        or(own("description"), &|| dc("description")),
    );
    put(&mut told, "content", text(&parts, "content", "encoded"));
    put(&mut told, "guid", own("guid"));
    put_links(&mut told, own("link"), vec![own("link")]);
    put_time(&mut told, "published", or(own("pubdate"), &|| dc("date")));
    let authors = [
        own("author"),
        dc("author"),
        dc("creator"),
        text(&parts, "itunes", "author"),
    ];
    if let Some(author) = authors.iter().find(|it| !it.is_empty()) {
        put_authors(&mut told, vec![person(author)]);
    }
    let categories = named(&parts, "category").map(|it| it.text());
    let subjects = parts
        .iter()
        .filter(|it| it.prefix == "dc" && it.name == "subject");
    put_list(
        &mut told,
        "categories",
        categories.chain(subjects.map(|it| it.text())),
    );
    if let Some(it) = named(&parts, "enclosure").last() {
        told.insert("enclosures".into(), vec![enclosure(it, "url")].into());
    }
    let known = [
        "title",
        "description",
        "encoded",
        "link",
        "author",
        "comments",
        "pubdate",
        "source",
        "enclosure",
        "guid",
        "category",
    ];
    let others = parts.iter().filter(|it| OWN.contains(&it.prefix.as_str()));
    let others = others.map(|it| (it.name.to_lowercase().to_string(), Value::from(it.text())));
    let others: Map<_, _> = others
        .filter(|(name, _)| !known.contains(&name.as_str()))
        .collect();
    if !others.is_empty() {
        told.insert("custom".into(), others.into());
    }
    put_extensions(&mut told, &parts);
    told.into()
}

fn from_atom(root: &Element) -> Value {
    let parts: Vec<_> = root.children().collect();
    let own = |name: &str| text(&parts, "", name);
    let items = named(&parts, "entry").map(atom_item);
    let texts = [
        ("title", own("title")),
        ("description", own("subtitle")),
        ("copyright", own("rights")),
        ("language", root.attribute("lang").to_owned()),
        ("published", String::new()),
        ("updated", own("updated")),
    ];
    let mut feed = feed("atom", texts, items.collect());
    if let Some(author) = named(&parts, "author").next() {
        feed["author"] = atom_person(author);
    }
    let categories = named(&parts, "category").map(|it| it.attribute("term"));
    let categories: Vec<_> = categories.collect();
    if !categories.is_empty() {
        feed["categories"] = categories.into();
    }
    if named(&parts, "logo").next().is_some() {
        feed["img_url"] = own("logo").into();
    }
    feed
}

fn atom_item(entry: &Element) -> Value {
    let parts: Vec<_> = entry.children().collect();
    let own = |name: &str| text(&parts, "", name);
    let mut told = Map::new();
    put(&mut told, "title", own("title"));
    put(&mut told, "description", own("summary"));
    put(&mut told, "content", own("content"));
    put(&mut told, "guid", own("id"));
    let relation = |it: &Element| match it.attribute("rel") {
        "" => "alternate".to_owned(),
        relation => relation.to_owned(),
    };
    let links = || named(&parts, "link").map(|it| (relation(it), it));
    let first = links().find(|(relation, _)| relation == "alternate");
    let first = first.map_or("", |(_, it)| it.attribute("href"));
    let all = links().filter(|(relation, _)| matches!(relation.as_str(), "alternate" | "self"));
    let all = all.map(|(_, it)| it.attribute("href").to_owned());
    put_links(&mut told, first.to_owned(), all.collect());
    let updated = own("updated");
    let published = Some(own("published")).filter(|it| !it.is_empty());
    put_time(
        &mut told,
        "published",
        published.unwrap_or_else(|| updated.clone()),
    );
    put_time(&mut told, "updated", updated);
    let authors: Vec<_> = named(&parts, "author").map(atom_person).collect();
    if !authors.is_empty() {
        put_authors(&mut told, authors);
    }
    put_list(
        &mut told,
        "categories",
        named(&parts, "category").map(|it| it.attribute("term").to_owned()),
    );
    let enclosures = links().filter(|(relation, _)| relation == "enclosure");
    let enclosures: Vec<_> = enclosures.map(|(_, it)| enclosure(it, "href")).collect();
    if !enclosures.is_empty() {
        told.insert("enclosures".into(), enclosures.into());
    }
    put_extensions(&mut told, &parts);
    told.into()
}

fn from_json(document: &Value) -> Value {
    let text = |value: &Value, name: &str| value[name].as_str().unwrap_or_default().to_owned();
    let author = |value: &Value| value.get("author").map(|it| person(&text(it, "name")));
    let source = document["items"].as_array().cloned().unwrap_or_default();
    let items = source.iter().map(|item| {
        let mut told = Map::new();
        put(&mut told, "title", text(item, "title"));
        put(&mut told, "description", text(item, "summary"));
        let html = Some(text(item, "content_html")).filter(|it| !it.is_empty());
        put(
            &mut told,
            "content",
            html.unwrap_or_else(|| text(item, "content_text")),
        );
        put(&mut told, "guid", text(item, "id"));
        put_links(
            &mut told,
            text(item, "url"),
            vec![text(item, "url"), text(item, "external_url")],
        );
        put_time(&mut told, "published", text(item, "date_published"));
        put_time(&mut told, "updated", text(item, "date_modified"));
        if let Some(author) = author(item) {
            put_authors(&mut told, vec![author]);
        }
        let tags = item["tags"].as_array().into_iter().flatten();
        put_list(
            &mut told,
            "categories",
            tags.filter_map(|it| Some(it.as_str()?.to_owned())),
        );
        told.into()
    });
    let first = source.first().unwrap_or(&Value::Null);
    let texts = [
        ("title", text(document, "title")),
        ("description", text(document, "description")),
        ("copyright", String::new()),
        ("language", text(document, "language")),
        ("published", text(first, "date_published")),
        ("updated", text(first, "date_modified")),
    ];
    let mut feed = feed("json", texts, items.collect());
    feed["author"] = author(document).into();
    if let Some(icon) = document.get("icon") {
        feed["img_url"] = icon.clone();
    }
    feed
}

fn named<'e>(parts: &[&'e Element], name: &'static str) -> impl Iterator<Item = &'e Element> {
    let own = parts
        .iter()
        .copied()
        .filter(|it| OWN.contains(&it.prefix.as_str()));
    own.filter(move |it| it.name.eq_ignore_ascii_case(name))
}

/// The text of the last element of a name, or of an extension's first.
fn text(parts: &[&Element], prefix: &str, name: &str) -> String {
    let mut found = parts
        .iter()
        .filter(|it| it.prefix == prefix && it.name.eq_ignore_ascii_case(name));
    let found = match prefix {
        "" | "content" => found.next_back(),
        _ => found.next(),
    };
    found.map(|it| it.text()).unwrap_or_default()
}

fn put(told: &mut Map<String, Value>, name: &str, text: String) {
    if !text.is_empty() {
        told.insert(name.to_owned(), text.into());
    }
}

fn put_list(told: &mut Map<String, Value>, name: &str, texts: impl Iterator<Item = String>) {
    let texts: Vec<_> = texts.collect();
    if !texts.is_empty() {
        told.insert(name.to_owned(), texts.into());
    }
}

fn put_links(told: &mut Map<String, Value>, first: String, all: Vec<String>) {
    put(told, "link", first);
    put_list(told, "links", all.into_iter().filter(|it| !it.is_empty()));
}

fn put_authors(told: &mut Map<String, Value>, authors: Vec<Value>) {
    if let Some(first) = authors.first() {
        told.insert("author".to_owned(), first.clone());
    }
    told.insert("authors".to_owned(), authors.into());
}

/// The time as it was written, and in UTC where it can be read.
fn put_time(told: &mut Map<String, Value>, name: &str, written: String) {
    let mail = || DateTimeParser::new().parse_timestamp(&written).ok();
    let time = written.parse::<Timestamp>().ok().or_else(mail);
    if let Some(time) = time {
        told.insert(format!("{name}Parsed"), time.to_string().into());
    }
    put(told, name, written);
}

/// From `a@b.c (Name)`, `Name (a@b.c)`, or one of both.
fn person(written: &str) -> Value {
    let (outer, inner) = match written.split_once('(') {
        Some((outer, inner)) => (outer.trim(), inner.trim_end_matches(')')),
        None => (written, ""),
    };
    let mut person = Map::new();
    for part in [outer, inner] {
        let name = if part.contains('@') { "email" } else { "name" };
        put(&mut person, name, part.to_owned());
    }
    person.into()
}

fn atom_person(element: &Element) -> Value {
    let parts: Vec<_> = element.children().collect();
    let mut person = Map::new();
    put(&mut person, "name", text(&parts, "", "name"));
    put(&mut person, "email", text(&parts, "", "email"));
    person.into()
}

fn enclosure(element: &Element, address: &str) -> Value {
    let mut told = Map::new();
    put(&mut told, "url", element.attribute(address).to_owned());
    put(&mut told, "length", element.attribute("length").to_owned());
    put(&mut told, "type", element.attribute("type").to_owned());
    told.into()
}

/// What other vocabularies add, by prefix and name.
fn put_extensions(told: &mut Map<String, Value>, parts: &[&Element]) {
    let mut all = Map::new();
    let mut dublin_core = Map::new();
    for part in parts.iter().filter(|it| !OWN.contains(&it.prefix.as_str())) {
        let names = all.entry(part.prefix.as_str()).or_insert_with(|| json!({}));
        push(&mut names[part.name.as_str()], extension(part));
        if part.prefix == "dc" {
            let texts = dublin_core.entry(part.name.as_str()).or_insert(Value::Null);
            push(texts, part.text().into());
        }
    }
    if !dublin_core.is_empty() {
        told.insert("dcExt".to_owned(), dublin_core.into());
    }
    if !all.is_empty() {
        told.insert("extensions".to_owned(), all.into());
    }
}

fn push(list: &mut Value, value: Value) {
    match list {
        Value::Array(all) => all.push(value),
        other => *other = vec![value].into(),
    }
}

fn extension(element: &Element) -> Value {
    let mut children = json!({});
    for child in element.children() {
        push(&mut children[child.name.as_str()], extension(child));
    }
    let attributes = element.attributes.iter();
    let attributes =
        attributes.map(|(name, value)| (name.to_string(), Value::from(value.as_str())));
    json!({
        "name": element.name.as_str(),
        "value": element.text(),
        "attrs": attributes.collect::<Map<_, _>>(),
        "children": children,
    })
}
