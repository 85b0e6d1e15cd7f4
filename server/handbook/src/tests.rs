//! Tests the pages as they are served: their links, their prose, and the search.

use pulldown_cmark::{CodeBlockKind, Event, Tag, TagEnd};

use super::*;

const MAX_PARAGRAPH_WORDS: usize = 90;

fn handbook_pages() -> impl Iterator<Item = (&'static SourceFile, &'static str)> {
    let files = source_files().iter();
    let own = files.filter(|file| file.path.starts_with(HANDBOOK_DIR));
    own.filter_map(|file| Some((file, file.markdown()?)))
}

fn get(url: &str, query: &str) -> String {
    match respond(url, query) {
        HandbookResponse::File { body, .. } => String::from_utf8_lossy(&body).into_owned(),
        other => panic!("{url}: {other:?}"),
    }
}

fn search(query: &str) -> Vec<search::SearchResult<'static>> {
    HANDBOOK.index.search(&HANDBOOK.pages, query)
}

/// The words that the results of `query` highlight, in lower case.
fn highlighted_words(query: &str) -> Vec<String> {
    let words = search(query).into_iter().flat_map(|result| result.excerpt);
    let matches = words.filter(|word| word.is_match);
    matches.map(|word| word.text.to_lowercase()).collect()
}

fn links(markdown: &str) -> Vec<String> {
    let links = page::parse(markdown).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
            Some(dest_url.to_string())
        }
        _ => None,
    });
    links.collect()
}

fn is_served(file: &SourceFile, link: &str) -> bool {
    let Some(target) = file.resolve(link) else {
        return false;
    };
    let Some((url, anchor)) = target.split_once('#').filter(|_| !link.contains("://")) else {
        return true;
    };
    let url = if url.is_empty() { &file.url() } else { url };
    HANDBOOK
        .pages
        .iter()
        .any(|page| page.url == url && page.has_anchor(anchor))
}

#[test]
fn every_link_leads_to_a_file_and_heading_that_is_served() {
    let mut broken = Vec::new();
    for (file, markdown) in handbook_pages() {
        for link in links(markdown) {
            if !is_served(file, &link) {
                broken.push(format!("{}: {link}", file.path));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn every_page_is_in_the_table_of_contents_and_every_picture_on_a_page() {
    let parts = &HANDBOOK.navigation.parts;
    assert_eq!(parts.len(), 5);
    let linked: Vec<_> = handbook_pages()
        .flat_map(|(file, markdown)| {
            links(markdown)
                .into_iter()
                .filter_map(|link| file.resolve(&link))
        })
        .collect();
    let own = source_files()
        .iter()
        .filter(|file| file.path.starts_with(HANDBOOK_DIR));
    let unlisted = own.filter(|file| match file.markdown() {
        Some(_) => file.url() != ROOT_URL && !parts.iter().any(|part| part.contains(&file.url())),
        None => !linked.contains(&file.url()),
    });
    assert_eq!(unlisted.map(|file| file.path).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn paragraphs_are_short_and_no_markup_is_lost_on_the_web() {
    let mut faults = Vec::new();
    for (file, markdown) in handbook_pages() {
        let mut paragraph = String::new();
        for event in page::parse(markdown) {
            match event {
                Event::Text(text) | Event::Code(text) => paragraph += &text,
                Event::SoftBreak => paragraph.push(' '),
                Event::Html(html) | Event::InlineHtml(html) if !html.starts_with("<!--") => {
                    faults.push(format!("{}: {html}", file.path));
                }
                Event::Start(Tag::CodeBlock(CodeBlockKind::Indented)) => {
                    faults.push(format!("{}: a code block lacks its fence", file.path));
                }
                Event::End(TagEnd::CodeBlock | TagEnd::Heading(_)) => paragraph.clear(),
                Event::Start(Tag::List(_))
                | Event::End(TagEnd::Paragraph | TagEnd::Item | TagEnd::TableCell) => {
                    if paragraph.split_whitespace().count() > MAX_PARAGRAPH_WORDS {
                        faults.push(format!("{}: {paragraph}", file.path));
                    }
                    paragraph.clear();
                }
                _ => {}
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn a_page_has_its_links_rewritten_and_its_place_in_the_navigation() {
    let page = get("/docs/concepts/rollouts/", "");
    assert!(
        page.contains(r#"<img src="/docs/images/rollout.svg""#),
        "{page}"
    );
    assert!(
        page.contains(r#"<a href="/docs/concepts/rollouts" aria-current="page">"#),
        "{page}"
    );
    assert!(get("/docs/repository/deploy/service.yml", "").contains("seed"));
}

#[test]
fn only_embedded_files_are_served() {
    for url in [
        "/docs/nothing",
        "/docs/repository/Cargo.toml",
        "/docs/../Cargo.toml",
        "/docs/runbook/nothing",
    ] {
        assert!(
            matches!(respond(url, ""), HandbookResponse::NotFound(_)),
            "{url}"
        );
    }
}

#[test]
fn a_task_in_a_reader_s_words_finds_its_guide_among_the_first_three_results() {
    for (query, url) in [
        ("how do I restore a backup?", "/docs/guides/restore"),
        ("Rotating secrets", "/docs/guides/rotate-secrets"),
        ("install license", "/docs/guides/license"),
        ("endpoint-failing", "/docs/runbooks/traffic"),
        ("websocket", "/docs/guides/websockets"),
        ("rollback", "/docs/guides/roll-back"),
        ("how do I roll back a bad config?", "/docs/guides/roll-back"),
        ("private registry", "/docs/guides/kubernetes-platforms"),
    ] {
        let results = search(query);
        let best: Vec<_> = results
            .iter()
            .take(3)
            .map(|result| result.page.url.as_str())
            .collect();
        assert!(best.contains(&url), "{query}: {best:?}");
    }
    assert!(search(" ").is_empty());
}

#[test]
fn a_term_that_operators_type_finds_its_page_first() {
    let mut wrong = Vec::new();
    for (query, page) in [
        ("SSO", "guides/sign-in"),
        ("OIDC", "guides/sign-in"),
        ("single sign-on", "guides/sign-in"),
        ("SLO", "guides/objectives"),
        ("SLOs", "guides/objectives"),
        ("RBAC", "guides/api-tokens"),
        ("JWT", "guides/jwt"),
        ("JWKS", "guides/jwt"),
        ("CORS", "guides/jwt"),
        ("502", "guides/find-cause"),
        ("504", "guides/find-cause"),
        ("429", "guides/rate-limits"),
        ("mTLS", "guides/gateway-tls"),
        ("HTTPS", "guides/https"),
        ("cache", "guides/cache"),
        ("caching", "guides/cache"),
        ("circuit breaker", "guides/circuit-breaker"),
        ("HA", "concepts/availability"),
        ("backup", "guides/back-up"),
        ("restore a backup", "guides/restore"),
        ("canary", "guides/canary"),
        ("canaries", "guides/canary"),
        ("webhook", "guides/notifications"),
        ("PagerDuty", "guides/notifications"),
        ("rate limit", "guides/rate-limits"),
        ("API key", "guides/api-keys"),
        ("failover", "guides/failover"),
        ("upgrade", "guides/upgrade"),
        ("k8s", "guides/kubernetes"),
        ("websoc", "guides/websockets"),
    ] {
        let first = search(query).first().map(|result| result.page.url.clone());
        if first != Some(format!("{ROOT_URL}/{page}")) {
            wrong.push(format!("{query}: {first:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn an_abbreviation_matches_no_part_of_another_word() {
    for (query, other_word) in [("SSO", "predecessors"), ("SLO", "slow"), ("HA", "has")] {
        let words = highlighted_words(query);
        assert!(!words.is_empty(), "{query}");
        assert!(
            !words.iter().any(|word| word.contains(other_word)),
            "{query}: {words:?}"
        );
    }
    // No page has this abbreviation, but several have `Slack` and `slash`.
    assert!(search("SLA").is_empty());
}

#[test]
fn the_forms_of_a_word_are_one_term() {
    for (first, second) in [
        ("policies", "policy"),
        ("cookies", "cookie"),
        ("statuses", "status"),
        ("Rotating keys", "rotate key"),
        ("rolled back", "rollbacks"),
        ("log in", "sign-in"),
        ("licences", "license"),
        ("data_dir", "--data-dir"),
    ] {
        assert_eq!(words::terms(first), words::terms(second));
    }
    assert_eq!(words::terms("catalog in"), ["catalog", "in"]);
}

#[test]
fn code_blocks_and_tables_take_the_focus_so_that_a_keyboard_can_scroll_them() {
    for tag in ["pre", "table"] {
        let pages = HANDBOOK.pages.iter();
        let html: String = pages.map(|page| page.html.as_str()).collect();
        let focusable = html.matches(&format!(r#"<{tag} tabindex="0">"#)).count();
        assert!(focusable > 0, "{tag}");
        assert_eq!(focusable, html.matches(&format!("<{tag}")).count(), "{tag}");
    }
}

#[test]
fn a_query_stays_text() {
    let page = get("/docs/search", r#""><zzq onload='x'>"#);
    assert!(
        !page.contains("<zzq") && page.contains("&quot;&gt;&lt;zzq"),
        "{page}"
    );
}
