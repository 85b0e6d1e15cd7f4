//! The handbook of this version as web pages, with search. It loads nothing from elsewhere and needs
//! no script. The Markdown is embedded, and rendered at the first request.

mod layout;
mod navigation;
mod page;
mod search;
mod source;
#[cfg(test)]
mod tests;
mod words;

use std::{borrow::Cow, sync::LazyLock};

use navigation::Navigation;
use page::Page;
use search::SearchIndex;
pub use source::{HANDBOOK_DIR, SourceFile, source_files};

/// The path below which a manager serves the handbook.
pub const ROOT_URL: &str = "/docs";

const HTML: &str = "text/html; charset=utf-8";

static HANDBOOK: LazyLock<Handbook> = LazyLock::new(Handbook::render);

#[derive(Debug, PartialEq, Eq)]
pub enum HandbookResponse {
    File {
        content_type: &'static str,
        body: Cow<'static, [u8]>,
    },
    Redirect(String),
    /// A page that offers the search.
    NotFound(String),
}

struct Handbook {
    pages: Vec<Page>,
    navigation: Navigation,
    index: SearchIndex,
}

/// The address of the runbook for a kind of incident. It stays valid when the runbook moves, because
/// pagers and chats retain it.
pub fn runbook_url(kind: &str) -> String {
    format!("{ROOT_URL}/runbook/{kind}")
}

/// Responds to a request for `url`, a path below [`ROOT_URL`]. Only the search page reads `query`.
pub fn respond(url: &str, query: &str) -> HandbookResponse {
    let url = url.trim_end_matches('/');
    let path = url.strip_prefix(ROOT_URL).unwrap_or(url);
    match path {
        "/style.css" => file("text/css; charset=utf-8", include_bytes!("style.css")),
        "/icon.svg" => file("image/svg+xml", include_bytes!("../../../web/favicon.svg")),
        _ => HANDBOOK.respond(url, path, query),
    }
}

fn file(content_type: &'static str, body: &'static [u8]) -> HandbookResponse {
    HandbookResponse::File {
        content_type,
        body: body.into(),
    }
}

fn html(page: String) -> HandbookResponse {
    HandbookResponse::File {
        content_type: HTML,
        body: page.into_bytes().into(),
    }
}

impl Handbook {
    fn render() -> Self {
        let sources = source_files().iter();
        let pages: Vec<_> = sources.filter_map(Page::render).collect();
        Self {
            index: SearchIndex::new(&pages),
            pages,
            navigation: Navigation::from_index(),
        }
    }

    fn respond(&self, url: &str, path: &str, query: &str) -> HandbookResponse {
        if path == "/search" {
            let results = self.index.search(&self.pages, query);
            return html(layout::search_page(&self.navigation, query, &results));
        }
        if let Some(page) = self.pages.iter().find(|page| page.url == url) {
            return html(layout::content_page(&self.navigation, page));
        }
        if let Some(source) = source_files().iter().find(|source| source.url() == url) {
            return file(source.content_type(), source.content);
        }
        // The address of a page's source, as people copy it from the repository.
        let page_url = url.strip_suffix(".md");
        if let Some(page) = self.pages.iter().find(|page| Some(&*page.url) == page_url) {
            return HandbookResponse::Redirect(page.url.clone());
        }
        let runbook = path.strip_prefix("/runbook/");
        match runbook.and_then(|kind| self.find_runbook(kind)) {
            Some(target) => HandbookResponse::Redirect(target),
            None => HandbookResponse::NotFound(layout::not_found_page(&self.navigation)),
        }
    }

    fn find_runbook(&self, kind: &str) -> Option<String> {
        let prefix = format!("{ROOT_URL}/runbooks/");
        let mut runbooks = self
            .pages
            .iter()
            .filter(|page| page.url.starts_with(&prefix));
        let page = runbooks.find(|page| page.has_anchor(kind))?;
        Some(format!("{}#{kind}", page.url))
    }
}
