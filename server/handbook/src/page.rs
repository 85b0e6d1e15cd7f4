//! Renders one Markdown page, and splits its text into sections for the search.

use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd, html};

use crate::source::SourceFile;

pub struct Page {
    pub url: String,
    pub html: String,
    /// One for each heading, beginning with the title.
    pub sections: Vec<Section>,
}

pub struct Section {
    pub level: HeadingLevel,
    pub heading: String,
    pub anchor: String,
    /// The text up to the next heading, without markup.
    pub text: String,
}

pub fn parse(markdown: &str) -> Parser<'_> {
    Parser::new_ext(markdown, Options::ENABLE_TABLES)
}

/// The text of the element whose start precedes these events.
pub fn text_until(events: &[Event<'_>], end: TagEnd) -> String {
    let inside = events.iter().take_while(|event| **event != Event::End(end));
    let pieces = inside.filter_map(|event| match event {
        Event::Text(text) | Event::Code(text) => Some(text.as_ref()),
        _ => None,
    });
    pieces.collect()
}

impl Page {
    /// Returns `None` if the file is not Markdown.
    pub fn render(source: &SourceFile) -> Option<Self> {
        let mut events: Vec<_> = parse(source.markdown()?).collect();
        let sections = split_into_sections(&events);
        let ids = events.iter_mut().filter_map(|event| match event {
            Event::Start(Tag::Heading { id, .. }) => Some(id),
            _ => None,
        });
        for (id, section) in ids.zip(&sections) {
            *id = Some(section.anchor.clone().into());
        }
        let mut html = String::new();
        html::push_html(&mut html, for_the_web(source, events).into_iter());
        Some(Self {
            url: source.url(),
            html: with_focusable_blocks(&html),
            sections,
        })
    }

    pub fn title(&self) -> &str {
        self.sections.first().map_or("", |section| &section.heading)
    }

    pub fn has_anchor(&self, anchor: &str) -> bool {
        self.sections.iter().any(|section| section.anchor == anchor)
    }
}

/// Code blocks and tables scroll sideways, which a keyboard can do only if they take the focus.
/// The renderer escapes `<` in text, so only its own tags match.
fn with_focusable_blocks(html: &str) -> String {
    html.replace("<pre>", r#"<pre tabindex="0">"#)
        .replace("<table>", r#"<table tabindex="0">"#)
}

fn split_into_sections(events: &[Event<'_>]) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    let mut is_in_heading = false;
    for (index, event) in events.iter().enumerate() {
        let text = match event {
            Event::Start(Tag::Heading { level, .. }) => {
                let heading = text_until(&events[index..], TagEnd::Heading(*level));
                sections.push(Section {
                    level: *level,
                    anchor: unique_anchor(&heading, &sections),
                    heading,
                    text: String::new(),
                });
                is_in_heading = true;
                continue;
            }
            Event::End(TagEnd::Heading(_)) => {
                is_in_heading = false;
                continue;
            }
            Event::Text(text) | Event::Code(text) if !is_in_heading => text,
            Event::SoftBreak | Event::End(TagEnd::Paragraph | TagEnd::Item | TagEnd::TableCell) => {
                " "
            }
            _ => continue,
        };
        if let Some(section) = sections.last_mut() {
            section.text.push_str(text);
        }
    }
    sections
}

/// The anchor that GitHub generates, so that the same links work in both places.
fn unique_anchor(heading: &str, earlier: &[Section]) -> String {
    let mut base = heading.to_lowercase().replace(' ', "-");
    base.retain(|letter| letter.is_alphanumeric() || letter == '-' || letter == '_');
    let mut anchor = base.clone();
    let mut repetitions = 0;
    while earlier.iter().any(|section| section.anchor == anchor) {
        repetitions += 1;
        anchor = format!("{base}-{repetitions}");
    }
    anchor
}

/// Rewrites links and drops comments. A link to a file that is not embedded becomes text, and so
/// does inline HTML.
fn for_the_web<'a>(source: &SourceFile, events: Vec<Event<'a>>) -> Vec<Event<'a>> {
    let mut rewritten = Vec::new();
    let mut is_in_dropped_link = false;
    for mut event in events {
        match &mut event {
            Event::Start(Tag::Link { dest_url, .. }) => match source.resolve(dest_url) {
                Some(url) => *dest_url = url.into(),
                None => {
                    is_in_dropped_link = true;
                    continue;
                }
            },
            Event::End(TagEnd::Link) if is_in_dropped_link => {
                is_in_dropped_link = false;
                continue;
            }
            Event::Start(Tag::Image { dest_url, .. }) => {
                *dest_url = source.resolve(dest_url).unwrap_or_default().into();
            }
            Event::Html(_) => continue,
            Event::InlineHtml(text) => event = Event::Text(text.clone()),
            _ => {}
        }
        rewritten.push(event);
    }
    rewritten
}
