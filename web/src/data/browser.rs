//! The little that the page needs from the browser: clock, zone, storage, clipboard.

use wasm_bindgen::{JsCast, JsValue};

/// The browser's clock, Unix milliseconds.
#[must_use]
pub fn now_ms() -> i64 {
    js_sys::Date::now() as i64
}

/// Short name of the reader's zone, such as `CET` or `UTC`.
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
    // `21/11/2026, CET`: the name follows the date.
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

/// `http:` or `https:`.
#[must_use]
pub fn scheme() -> String {
    web_sys::window()
        .and_then(|w| w.location().protocol().ok())
        .unwrap_or_default()
}

/// The fragment that `boot.js` took out of the address, once.
#[must_use]
pub fn take_failover_fragment() -> Option<String> {
    let (window, key) = (web_sys::window()?, JsValue::from_str("followed"));
    let take_failover_fragment = js_sys::Reflect::get(&window, &key).ok()?.as_string()?;
    js_sys::Reflect::set(&window, &key, &JsValue::UNDEFINED).unwrap_or_default();
    Some(take_failover_fragment)
}

/// Opens another address in the place of this page.
pub fn navigate_to(url: &str) {
    if let Some(window) = web_sys::window() {
        window.location().assign(url).unwrap_or_default();
    }
}

/// Whether the page has something that a selector finds.
#[must_use]
pub fn has_element(selector: &str) -> bool {
    web_sys::window()
        .and_then(|w| w.document())
        .is_some_and(|d| {
            d.query_selector(selector)
                .is_ok_and(|found| found.is_some())
        })
}

/// A remembered choice.
#[must_use]
pub fn storage_get(key: &str) -> Option<String> {
    storage()?.get_item(key).ok().flatten()
}

/// Whether anything but an empty text is remembered under a name that begins so.
#[must_use]
pub fn storage_has_prefix(prefix: &str) -> bool {
    let Some(storage) = storage() else {
        return false;
    };
    let names =
        (0..storage.length().unwrap_or(0)).filter_map(|index| storage.key(index).ok().flatten());
    let mut names = names.filter(|name| name.starts_with(prefix) && !name.ends_with(":parent"));
    names.any(|name| storage_get(&name).is_some_and(|text| !text.is_empty()))
}

/// Remembers a choice, or a draft. False where the browser has no room for it, or storage is off: then it holds until the page is left.
pub fn storage_set(key: &str, value: &str) -> bool {
    storage().is_some_and(|storage| storage.set_item(key, value).is_ok())
}

/// Forgets all that is remembered but these choices.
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
        // The promise is not awaited: a refusal changes nothing that could be shown better than the text itself.
        drop(window.navigator().clipboard().write_text(text));
    }
}

/// True when the system asks for a dark page.
#[must_use]
pub fn system_is_dark() -> bool {
    matches_media("(prefers-color-scheme: dark)")
}

/// True while the page is as narrow as a phone.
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

/// A key for one write, so that its repetition is recognised.
#[must_use]
pub fn idempotency_key() -> String {
    let part = || (js_sys::Math::random() * 4_294_967_296.0) as u32;
    format!("web-{:x}-{:08x}{:08x}", now_ms(), part(), part())
}

/// Lets the reader keep text as a file.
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

/// Path and query of the page.
#[must_use]
pub fn current_url() -> String {
    let Some(location) = web_sys::window().map(|w| w.location()) else {
        return "/".to_owned();
    };
    let path = location.pathname().unwrap_or_default();
    path + &location.search().unwrap_or_default()
}

/// Moves the focus to the first element of a selector.
pub fn focus(selector: &str) {
    let found = web_sys::window()
        .and_then(|w| w.document())
        .and_then(|d| d.query_selector(selector).ok().flatten())
        .and_then(|e| e.dyn_into::<web_sys::HtmlElement>().ok());
    if let Some(element) = found {
        element.focus().unwrap_or_default();
    }
}
