//! Decodes feeds from backends. As in KrakenD, RSS, Atom and JSON Feed are converted to the same JSON structure.

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use serde_json::{Map, Value, json};

use super::xml_tree::{self, XmlElement};
use crate::base::json::LazyJson;
use crate::upstream::client::BackendCallError;

/// The namespace prefixes that belong to the feed format itself. Elements with other prefixes are extensions.
const CORE_PREFIXES: [&str; 4] = ["", "rss", "rdf", "content"];

pub fn parse(document: &[u8]) -> Result<LazyJson, BackendCallError> {
    let start = document.iter().find(|byte| !byte.is_ascii_whitespace());
    let feed = if start == Some(&b'{') {
        let decode_error = |error: serde_json::Error| BackendCallError::Decode(error.to_string());
        from_json(&serde_json::from_slice(document).map_err(decode_error)?)
    } else {
        let root = xml_tree::parse(document)?;
        match root.name.to_lowercase().as_str() {
            "rss" | "rdf" => from_rss(&root),
            "feed" => from_atom(&root),
            other => {
                let message = format!("{other:?} is not an RSS or Atom feed");
                return Err(BackendCallError::Decode(message));
            }
        }
    };
    Ok(LazyJson::from_serializable(&feed))
}

/// Builds the feed object with the members that are always present, even if the feed has no value for them.
fn feed(kind: &str, texts: [(&str, String); 6], items: Vec<Value>) -> Value {
    let mut feed =
        json!({"type": kind, "items": items, "author": null, "categories": null, "custom": null});
    for (name, text) in texts {
        feed[name] = text.into();
    }
    feed
}

fn from_rss(root: &XmlElement) -> Value {
    let mut channel: Vec<&XmlElement> = Vec::new();
    // In old RSS versions, the items are siblings of the channel instead of its children.
    for child in root.children() {
        match child.name.to_lowercase().as_str() {
            "channel" => channel.extend(child.children()),
            _ => channel.push(child),
        }
    }
    let core_text = |name: &str| text(&channel, "", name);
    let or_dc = |name: &str, dc: &str| {
        Some(core_text(name))
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| text(&channel, "dc", dc))
    };
    let items = children_named(&channel, "item").map(rss_item);
    let texts = [
        ("title", or_dc("title", "title")),
        ("description", core_text("description")),
        ("copyright", or_dc("copyright", "rights")),
        ("language", or_dc("language", "language")),
        ("published", core_text("pubdate")),
        ("updated", or_dc("lastbuilddate", "date")),
    ];
    let mut feed = feed("rss", texts, items.collect());
    let editor = or_dc("managingeditor", "");
    let author = [
        editor,
        core_text("webmaster"),
        text(&channel, "dc", "author"),
        text(&channel, "dc", "creator"),
        text(&channel, "itunes", "author"),
    ];
    if let Some(author) = author.iter().find(|it| !it.is_empty()) {
        feed["author"] = person(author);
    }
    let categories: Vec<_> = children_named(&channel, "category")
        .map(|it| it.text())
        .collect();
    if !categories.is_empty() {
        feed["categories"] = categories.into();
    }
    if let Some(image) = children_named(&channel, "image").next() {
        let children: Vec<_> = image.children().collect();
        feed["img_url"] = text(&children, "", "url").into();
    }
    feed
}

fn rss_item(item: &XmlElement) -> Value {
    let children: Vec<_> = item.children().collect();
    let core_text = |name: &str| text(&children, "", name);
    let dc = |name: &str| text(&children, "dc", name);
    let or =
        |first: String, other: &dyn Fn() -> String| if first.is_empty() { other() } else { first };
    let mut output = Map::new();
    insert_text(
        &mut output,
        "title",
        or(core_text("title"), &|| dc("title")),
    );
    insert_text(
        &mut output,
        "description",
        or(core_text("description"), &|| dc("description")),
    );
    insert_text(
        &mut output,
        "content",
        text(&children, "content", "encoded"),
    );
    insert_text(&mut output, "guid", core_text("guid"));
    insert_links(&mut output, core_text("link"), vec![core_text("link")]);
    insert_time(
        &mut output,
        "published",
        or(core_text("pubdate"), &|| dc("date")),
    );
    let authors = [
        core_text("author"),
        dc("author"),
        dc("creator"),
        text(&children, "itunes", "author"),
    ];
    if let Some(author) = authors.iter().find(|it| !it.is_empty()) {
        insert_authors(&mut output, vec![person(author)]);
    }
    let categories = children_named(&children, "category").map(|it| it.text());
    let subjects = children
        .iter()
        .filter(|it| it.prefix == "dc" && it.name == "subject");
    insert_list(
        &mut output,
        "categories",
        categories.chain(subjects.map(|it| it.text())),
    );
    if let Some(it) = children_named(&children, "enclosure").last() {
        output.insert("enclosures".into(), vec![enclosure(it, "url")].into());
    }
    let standard_names = [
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
    let others = children
        .iter()
        .filter(|it| CORE_PREFIXES.contains(&it.prefix.as_str()));
    let others = others.map(|it| (it.name.to_lowercase().to_string(), Value::from(it.text())));
    let others: Map<_, _> = others
        .filter(|(name, _)| !standard_names.contains(&name.as_str()))
        .collect();
    if !others.is_empty() {
        output.insert("custom".into(), others.into());
    }
    insert_extensions(&mut output, &children);
    output.into()
}

fn from_atom(root: &XmlElement) -> Value {
    let children: Vec<_> = root.children().collect();
    let core_text = |name: &str| text(&children, "", name);
    let items = children_named(&children, "entry").map(atom_item);
    let texts = [
        ("title", core_text("title")),
        ("description", core_text("subtitle")),
        ("copyright", core_text("rights")),
        ("language", root.attribute("lang").to_owned()),
        ("published", String::new()),
        ("updated", core_text("updated")),
    ];
    let mut feed = feed("atom", texts, items.collect());
    if let Some(author) = children_named(&children, "author").next() {
        feed["author"] = atom_person(author);
    }
    let categories = children_named(&children, "category").map(|it| it.attribute("term"));
    let categories: Vec<_> = categories.collect();
    if !categories.is_empty() {
        feed["categories"] = categories.into();
    }
    if children_named(&children, "logo").next().is_some() {
        feed["img_url"] = core_text("logo").into();
    }
    feed
}

fn atom_item(entry: &XmlElement) -> Value {
    let children: Vec<_> = entry.children().collect();
    let core_text = |name: &str| text(&children, "", name);
    let mut output = Map::new();
    insert_text(&mut output, "title", core_text("title"));
    insert_text(&mut output, "description", core_text("summary"));
    insert_text(&mut output, "content", core_text("content"));
    insert_text(&mut output, "guid", core_text("id"));
    let relation = |it: &XmlElement| match it.attribute("rel") {
        "" => "alternate".to_owned(),
        relation => relation.to_owned(),
    };
    let links = || children_named(&children, "link").map(|it| (relation(it), it));
    let first = links().find(|(relation, _)| relation == "alternate");
    let first = first.map_or("", |(_, it)| it.attribute("href"));
    let all = links().filter(|(relation, _)| matches!(relation.as_str(), "alternate" | "self"));
    let all = all.map(|(_, it)| it.attribute("href").to_owned());
    insert_links(&mut output, first.to_owned(), all.collect());
    let updated = core_text("updated");
    let published = Some(core_text("published")).filter(|it| !it.is_empty());
    insert_time(
        &mut output,
        "published",
        published.unwrap_or_else(|| updated.clone()),
    );
    insert_time(&mut output, "updated", updated);
    let authors: Vec<_> = children_named(&children, "author")
        .map(atom_person)
        .collect();
    if !authors.is_empty() {
        insert_authors(&mut output, authors);
    }
    insert_list(
        &mut output,
        "categories",
        children_named(&children, "category").map(|it| it.attribute("term").to_owned()),
    );
    let enclosures = links().filter(|(relation, _)| relation == "enclosure");
    let enclosures: Vec<_> = enclosures.map(|(_, it)| enclosure(it, "href")).collect();
    if !enclosures.is_empty() {
        output.insert("enclosures".into(), enclosures.into());
    }
    insert_extensions(&mut output, &children);
    output.into()
}

fn from_json(document: &Value) -> Value {
    let text = |value: &Value, name: &str| value[name].as_str().unwrap_or_default().to_owned();
    let author = |value: &Value| value.get("author").map(|it| person(&text(it, "name")));
    let source = document["items"].as_array().cloned().unwrap_or_default();
    let items = source.iter().map(|item| {
        let mut output = Map::new();
        insert_text(&mut output, "title", text(item, "title"));
        insert_text(&mut output, "description", text(item, "summary"));
        let html = Some(text(item, "content_html")).filter(|it| !it.is_empty());
        insert_text(
            &mut output,
            "content",
            html.unwrap_or_else(|| text(item, "content_text")),
        );
        insert_text(&mut output, "guid", text(item, "id"));
        insert_links(
            &mut output,
            text(item, "url"),
            vec![text(item, "url"), text(item, "external_url")],
        );
        insert_time(&mut output, "published", text(item, "date_published"));
        insert_time(&mut output, "updated", text(item, "date_modified"));
        if let Some(author) = author(item) {
            insert_authors(&mut output, vec![author]);
        }
        let tags = item["tags"].as_array().into_iter().flatten();
        insert_list(
            &mut output,
            "categories",
            tags.filter_map(|it| Some(it.as_str()?.to_owned())),
        );
        output.into()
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

fn children_named<'e>(
    children: &[&'e XmlElement],
    name: &'static str,
) -> impl Iterator<Item = &'e XmlElement> {
    let core_elements = children
        .iter()
        .copied()
        .filter(|it| CORE_PREFIXES.contains(&it.prefix.as_str()));
    core_elements.filter(move |it| it.name.eq_ignore_ascii_case(name))
}

/// The text of the element with this prefix and name. If there are several, the last one is used for core elements, and the first
/// one for extensions.
fn text(children: &[&XmlElement], prefix: &str, name: &str) -> String {
    let mut found = children
        .iter()
        .filter(|it| it.prefix == prefix && it.name.eq_ignore_ascii_case(name));
    let found = match prefix {
        "" | "content" => found.next_back(),
        _ => found.next(),
    };
    found.map(|it| it.text()).unwrap_or_default()
}

fn insert_text(output: &mut Map<String, Value>, name: &str, text: String) {
    if !text.is_empty() {
        output.insert(name.to_owned(), text.into());
    }
}

fn insert_list(output: &mut Map<String, Value>, name: &str, texts: impl Iterator<Item = String>) {
    let texts: Vec<_> = texts.collect();
    if !texts.is_empty() {
        output.insert(name.to_owned(), texts.into());
    }
}

fn insert_links(output: &mut Map<String, Value>, first: String, all: Vec<String>) {
    insert_text(output, "link", first);
    insert_list(output, "links", all.into_iter().filter(|it| !it.is_empty()));
}

fn insert_authors(output: &mut Map<String, Value>, authors: Vec<Value>) {
    if let Some(first) = authors.first() {
        output.insert("author".to_owned(), first.clone());
    }
    output.insert("authors".to_owned(), authors.into());
}

/// Inserts the time as it was written and, if it can be parsed, also in UTC as `{name}Parsed`.
fn insert_time(output: &mut Map<String, Value>, name: &str, raw: String) {
    let rfc2822 = || DateTimeParser::new().parse_timestamp(&raw).ok();
    let time = raw.parse::<Timestamp>().ok().or_else(rfc2822);
    if let Some(time) = time {
        output.insert(format!("{name}Parsed"), time.to_string().into());
    }
    insert_text(output, name, raw);
}

/// Parses an author from `a@b.c (Name)`, `Name (a@b.c)`, or just an address or a name.
fn person(raw: &str) -> Value {
    let (outer, inner) = match raw.split_once('(') {
        Some((outer, inner)) => (outer.trim(), inner.trim_end_matches(')')),
        None => (raw, ""),
    };
    let mut person = Map::new();
    for part in [outer, inner] {
        let name = if part.contains('@') { "email" } else { "name" };
        insert_text(&mut person, name, part.to_owned());
    }
    person.into()
}

fn atom_person(element: &XmlElement) -> Value {
    let children: Vec<_> = element.children().collect();
    let mut person = Map::new();
    insert_text(&mut person, "name", text(&children, "", "name"));
    insert_text(&mut person, "email", text(&children, "", "email"));
    person.into()
}

fn enclosure(element: &XmlElement, url_attribute: &str) -> Value {
    let mut output = Map::new();
    insert_text(
        &mut output,
        "url",
        element.attribute(url_attribute).to_owned(),
    );
    insert_text(
        &mut output,
        "length",
        element.attribute("length").to_owned(),
    );
    insert_text(&mut output, "type", element.attribute("type").to_owned());
    output.into()
}

/// Inserts the elements of other XML namespaces, grouped by prefix and name.
fn insert_extensions(output: &mut Map<String, Value>, children: &[&XmlElement]) {
    let mut extensions = Map::new();
    let mut dublin_core = Map::new();
    for child in children
        .iter()
        .filter(|it| !CORE_PREFIXES.contains(&it.prefix.as_str()))
    {
        let names = extensions
            .entry(child.prefix.as_str())
            .or_insert_with(|| json!({}));
        push(&mut names[child.name.as_str()], extension(child));
        if child.prefix == "dc" {
            let texts = dublin_core
                .entry(child.name.as_str())
                .or_insert(Value::Null);
            push(texts, child.text().into());
        }
    }
    if !dublin_core.is_empty() {
        output.insert("dcExt".to_owned(), dublin_core.into());
    }
    if !extensions.is_empty() {
        output.insert("extensions".to_owned(), extensions.into());
    }
}

fn push(list: &mut Value, value: Value) {
    match list {
        Value::Array(all) => all.push(value),
        other => *other = vec![value].into(),
    }
}

fn extension(element: &XmlElement) -> Value {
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
