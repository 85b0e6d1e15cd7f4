//! Thin wrappers around browser APIs: clock, time zone, location, local storage and clipboard.

use wasm_bindgen::{JsCast, JsValue};

/// The browser's clock, Unix milliseconds.
#[must_use]
pub fn now_ms() -> i64 {
    js_sys::Date::now() as i64
}

/// Returns the short name of the user's time zone, such as `CET` or `UTC`.
#[must_use]
pub fn zone_name() -> String {
    let options = js_sys::Object::new();
    let set = js_sys::Reflect::set(
        &options,
        &JsValue::from_str("timeZoneName"),
        &JsValue::from_str("short"),
    );
    let text: String = js_sys::Date::new_0()
        .to_locale_date_string("en-GB", &options)
        .into();
    // The text looks like `21/11/2026, CET`, so the zone's name is the last word.
    match (set, text.rsplit(' ').next()) {
        (Ok(true), Some(name)) if name.contains(|c: char| c.is_ascii_alphabetic()) => {
            name.to_owned()
        }
        _ => "local time".to_owned(),
    }
}

/// `host:port` of the manager that served the page.
#[must_use]
pub fn host() -> String {
    web_sys::window()
        .and_then(|w| w.location().host().ok())
        .unwrap_or_default()
}

/// Returns the page's URL scheme, `http:` or `https:`.
#[must_use]
pub fn scheme() -> String {
    web_sys::window()
        .and_then(|w| w.location().protocol().ok())
        .unwrap_or_default()
}

/// Takes the failover fragment that `boot.js` removed from the URL. Later calls return `None`.
#[must_use]
pub fn take_failover_fragment() -> Option<String> {
    let (window, key) = (web_sys::window()?, JsValue::from_str("followed"));
    let take_failover_fragment = js_sys::Reflect::get(&window, &key).ok()?.as_string()?;
    js_sys::Reflect::set(&window, &key, &JsValue::UNDEFINED).unwrap_or_default();
    Some(take_failover_fragment)
}

/// Leaves this page and loads `url` in the same tab.
pub fn navigate_to(url: &str) {
    if let Some(window) = web_sys::window() {
        window.location().assign(url).unwrap_or_default();
    }
}

/// Whether any element matches the CSS selector.
#[must_use]
pub fn has_element(selector: &str) -> bool {
    web_sys::window()
        .and_then(|w| w.document())
        .is_some_and(|d| {
            d.query_selector(selector)
                .is_ok_and(|found| found.is_some())
        })
}

/// Reads a value from local storage.
#[must_use]
pub fn storage_get(key: &str) -> Option<String> {
    storage()?.get_item(key).ok().flatten()
}

/// Lists the keys in local storage.
#[must_use]
pub fn storage_keys() -> Vec<String> {
    let Some(storage) = storage() else {
        return Vec::new();
    };
    let indices = 0..storage.length().unwrap_or(0);
    indices
        .filter_map(|index| storage.key(index).ok()?)
        .collect()
}

pub fn storage_remove(key: &str) {
    if let Some(storage) = storage() {
        storage.remove_item(key).unwrap_or_default();
    }
}

/// Writes a preference or a draft to local storage. Returns false if storage is full or disabled, in which case the value does
/// not outlive the page.
pub fn storage_set(key: &str, value: &str) -> bool {
    storage().is_some_and(|storage| storage.set_item(key, value).is_ok())
}

/// Clears local storage, except for the keys in `retained`.
pub fn storage_clear_except(retained: &[&str]) {
    let retained: Vec<_> = retained
        .iter()
        .map(|key| (*key, storage_get(key)))
        .collect();
    if let Some(storage) = storage() {
        storage.clear().unwrap_or_default();
    }
    for (key, value) in retained {
        if let Some(value) = value {
            storage_set(key, &value);
        }
    }
}

fn storage() -> Option<web_sys::Storage> {
    web_sys::window()?.local_storage().ok().flatten()
}

/// Puts text on the clipboard.
pub fn copy_to_clipboard(text: &str) {
    if let Some(window) = web_sys::window() {
        // The promise is not awaited: if clipboard access is denied, the user can still copy the text by hand.
        drop(window.navigator().clipboard().write_text(text));
    }
}

/// Whether the system prefers a dark colour scheme.
#[must_use]
pub fn system_is_dark() -> bool {
    matches_media("(prefers-color-scheme: dark)")
}

/// Whether the viewport is as narrow as a phone's.
#[must_use]
pub fn is_phone() -> bool {
    matches_media("(max-width: 639px)")
}

fn matches_media(query: &str) -> bool {
    web_sys::window()
        .and_then(|w| w.match_media(query).ok().flatten())
        .is_some_and(|query| query.matches())
}

/// Sets or clears the theme that overrides the system's.
pub fn set_theme(theme: &str) {
    let root = web_sys::window()
        .and_then(|w| w.document())
        .and_then(|d| d.document_element());
    if let Some(root) = root {
        root.set_attribute("data-theme", theme).unwrap_or_default();
    }
}

/// Generates a random idempotency key, by which the manager recognises a repeated write.
#[must_use]
pub fn idempotency_key() -> String {
    let part = || (js_sys::Math::random() * 4_294_967_296.0) as u32;
    format!("web-{:x}-{:08x}{:08x}", now_ms(), part(), part())
}

/// Offers `text` as a file download. Falls back to copying it to the clipboard.
pub fn download(name: &str, content_type: &str, text: &str) {
    let save = || -> Result<(), JsValue> {
        let parts = js_sys::Array::of1(&JsValue::from_str(text));
        let options = web_sys::BlobPropertyBag::new();
        options.set_type(content_type);
        let blob = web_sys::Blob::new_with_str_sequence_and_options(&parts, &options)?;
        let url = web_sys::Url::create_object_url_with_blob(&blob)?;
        let document = web_sys::window().and_then(|w| w.document());
        let document = document.ok_or(JsValue::NULL)?;
        let link: web_sys::HtmlAnchorElement = document.create_element("a")?.dyn_into()?;
        link.set_href(&url);
        link.set_download(name);
        link.click();
        web_sys::Url::revoke_object_url(&url)
    };
    if save().is_err() {
        copy_to_clipboard(text);
    }
}

/// Returns the path and query string of the current URL.
#[must_use]
pub fn current_url() -> String {
    let Some(location) = web_sys::window().map(|w| w.location()) else {
        return "/".to_owned();
    };
    let path = location.pathname().unwrap_or_default();
    path + &location.search().unwrap_or_default()
}

/// Moves the focus to the first element that matches the CSS selector.
pub fn focus(selector: &str) {
    let found = web_sys::window()
        .and_then(|w| w.document())
        .and_then(|d| d.query_selector(selector).ok().flatten())
        .and_then(|e| e.dyn_into::<web_sys::HtmlElement>().ok());
    if let Some(element) = found {
        element.focus().unwrap_or_default();
    }
}

/// Like [`focus`], and selects the text of an input, so that typing replaces it.
pub fn focus_and_select(selector: &str) {
    focus(selector);
    let focused = web_sys::window().and_then(|w| w.document()?.active_element());
    if let Some(input) = focused.and_then(|it| it.dyn_into::<web_sys::HtmlInputElement>().ok()) {
        input.select();
    }
}

pub fn scroll_to_top(selector: &str) {
    let document = web_sys::window().and_then(|window| window.document());
    if let Some(element) = document.and_then(|document| document.query_selector(selector).ok()?) {
        element.set_scroll_top(0);
    }
}
