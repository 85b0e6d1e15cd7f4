//! Generates XML response bodies: documents and feeds like those of real applications.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

const TEXTS: [&str; 12] = [
    "7",
    " padded ",
    "",
    "Ada &amp; B&#233;la",
    "M\u{fc}ller",
    "<![CDATA[<b>bold</b> & more]]>",
    "<!-- a note -->after a note",
    "1.50",
    "true",
    "two\n  lines",
    "&lt;b&gt;",
    "before <i>in</i> after",
];
const ATTRIBUTES: [&str; 5] = [
    "",
    "",
    "",
    " id=\"7\"",
    " xmlns:x=\"urn:x\" x:kind='a &quot;b&quot;'",
];
const ODD_DOCUMENTS: [&str; 6] = [
    "",
    "<a>",
    "<a><b></a></b>",
    "no markup",
    "<a/><b/>",
    "<?xml version=\"1.0\" encoding=\"ISO-8859-1\"?><a>b</a>",
];

/// Generates an XML document whose element names come from `field_names`.
pub fn document(rng: &mut StdRng, field_names: &[String]) -> String {
    if rng.random_bool(0.1) {
        return (*ODD_DOCUMENTS.choose(rng).unwrap()).to_owned();
    }
    let declaration = [
        "",
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n",
        "<!DOCTYPE a>\n",
    ];
    let declaration = declaration.choose(rng).unwrap();
    format!("{declaration}{}", element(rng, field_names, 0))
}

fn element(rng: &mut StdRng, field_names: &[String], depth: usize) -> String {
    let usable = |word: &&String| word.starts_with(|c: char| c.is_ascii_alphabetic());
    let element_names: Vec<_> = field_names.iter().filter(usable).collect();
    let name = match element_names.choose(rng) {
        Some(name) if depth > 0 => name.as_str(),
        _ => "a",
    };
    let attributes = ATTRIBUTES.choose(rng).unwrap();
    if depth > 0 && (depth == 4 || rng.random_bool(0.5)) {
        let text = TEXTS.choose(rng).unwrap();
        return format!("<{name}{attributes}>{text}</{name}>");
    }
    let inner: Vec<_> = (0..rng.random_range(0..5))
        .map(|_| element(rng, field_names, depth + 1))
        .collect();
    let separator = ["", "\n  "].choose(rng).unwrap();
    format!(
        "<{name}{attributes}>{separator}{}{separator}</{name}>",
        inner.join(separator)
    )
}

const FEED_TEXTS: [&str; 7] = [
    "News",
    "A &amp; B",
    "<![CDATA[<p>Some <b>markup</b></p>]]>",
    "&lt;p&gt;escaped&lt;/p&gt;",
    "M\u{fc}ller",
    "",
    " padded ",
];
const DATES: [&str; 4] = [
    "Tue, 10 Jun 2003 04:00:00 GMT",
    "Sat, 07 Sep 2002 00:00:01 +0200",
    "2003-12-13T18:30:02Z",
    "yesterday",
];

/// Generates an RSS 2.0 or Atom feed.
pub fn feed(rng: &mut StdRng) -> String {
    let is_atom = rng.random_bool(0.4);
    let items: Vec<_> = (0..rng.random_range(0..4))
        .map(|_| item(rng, is_atom))
        .collect();
    let (items, title) = (items.concat(), FEED_TEXTS.choose(rng).unwrap());
    let date = DATES.choose(rng).unwrap();
    if is_atom {
        format!(
            "<?xml version=\"1.0\"?><feed xmlns=\"http://www.w3.org/2005/Atom\"><title>{title}</title><id>urn:1</id><updated>{date}</updated><link href=\"http://a.test/\"/><author><name>Ada</name></author>{items}</feed>"
        )
    } else {
        format!(
            "<?xml version=\"1.0\"?><rss version=\"2.0\"><channel><title>{title}</title><link>http://a.test/</link><description>{title}</description><language>en</language><pubDate>{date}</pubDate>{items}</channel></rss>"
        )
    }
}

fn item(rng: &mut StdRng, is_atom: bool) -> String {
    let text = |rng: &mut StdRng| *FEED_TEXTS.choose(rng).unwrap();
    let (title, body, date) = (text(rng), text(rng), DATES.choose(rng).unwrap());
    if is_atom {
        format!(
            "<entry><title type=\"html\">{title}</title><id>urn:2</id><link rel=\"alternate\" href=\"/b\"/><published>{date}</published><summary>{body}</summary><category term=\"x\"/></entry>"
        )
    } else {
        format!(
            "<item><title>{title}</title><link>http://a.test/1</link><guid isPermaLink=\"false\">1</guid><description>{body}</description><pubDate>{date}</pubDate><category>x</category><category>y</category><author>ada@a.test (Ada)</author><enclosure url=\"http://a.test/s.mp3\" length=\"1\" type=\"audio/mpeg\"/></item>"
        )
    }
}
