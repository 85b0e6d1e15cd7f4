//! Client-side routing: links and the back button change the page without a reload.

use wasm_bindgen::closure::Closure;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::{Element, MouseEvent};

use super::browser;
use super::store::AppStore;
use crate::pure::route::{self, PageLocation};
use crate::pure::scope::{self, PresetRange};
use leptos::prelude::*;

/// Adds the selected fleet to the URL's query if there are several fleets.
fn with_fleet_param(store: AppStore, url: &str) -> String {
    let has_several_fleets = store.fleets.with_untracked(|fleets| fleets.len() > 1);
    let fleet = has_several_fleets.then(|| store.fleet_name.get_untracked());
    route::with_fleet(url, &fleet.unwrap_or_default())
}

/// Navigates to a dashboard URL and adds a history entry. The fleet, the team and the time range stay.
pub fn navigate(store: AppStore, url: &str) {
    let url = store
        .location
        .with_untracked(|current| scope::carry_over(current, url));
    let url = &with_fleet_param(store, &url);
    if browser::current_url() != *url
        && let Some(history) = web_sys::window().and_then(|w| w.history().ok())
    {
        history
            .push_state_with_url(&JsValue::NULL, "", Some(url))
            .unwrap_or_default();
    }
    apply_url(store, url, true);
}

/// Replaces the current URL without adding a history entry, for example when a filter changes.
pub fn replace(store: AppStore, url: &str) {
    let url = &with_fleet_param(store, url);
    if let Some(history) = web_sys::window().and_then(|w| w.history().ok()) {
        history
            .replace_state_with_url(&JsValue::NULL, "", Some(url))
            .unwrap_or_default();
    }
    apply_url(store, url, false);
}

/// Updates query parameters of the current URL. An empty value removes its parameter.
pub fn update_query(store: AppStore, params: &[(&str, &str)]) {
    let query = store
        .location
        .with_untracked(|location| location.query.clone());
    replace(store, &route::with_params(&path(), &query, params));
}

/// Shows the page of a list that begins at `cursor`, from its top.
pub fn turn_page(store: AppStore, cursor: &str) {
    update_query(store, &[("after", cursor)]);
    browser::focus("#sheet input[type=search]");
    browser::scroll_to_top("#sheet");
}

/// Navigates to the corresponding page of another fleet.
pub fn choose_fleet(store: AppStore, name: &str) {
    let to_url = |location: &PageLocation| location.url_for_fleet(&path(), name);
    navigate(store, &store.location.with_untracked(to_url));
}

fn path() -> String {
    let url = browser::current_url();
    url.split('?').next().unwrap_or_default().to_owned()
}

fn apply_url(store: AppStore, url: &str, reset_focus: bool) {
    let location = PageLocation::parse(url);
    let same_page = store
        .location
        .with_untracked(|old| old.page == location.page);
    let same_fleet = location
        .get("fleet")
        .is_none_or(|it| store.fleet_name.with_untracked(|name| name == it));
    // The back button works while a dialog is open. Its action belongs to the page and fleet that it was opened on.
    if !(same_page && same_fleet) {
        store.prompt.set(None);
    }
    if let Some(fleet) = location.get("fleet") {
        store.select_fleet(fleet.to_owned());
    }
    if let Some(range) = PresetRange::of_location(&location) {
        store.apply_range(range.seconds);
    }
    if store.location.with_untracked(|old| *old != location) {
        store.location.set(location);
    }
    if reset_focus && !same_page {
        store.hover.set(None);
        // Focus the main content, so that screen readers continue there.
        browser::focus("#sheet");
    }
}

/// Handles link clicks and the back button for the lifetime of the page.
pub fn listen(store: AppStore) {
    let Some(window) = web_sys::window() else {
        return;
    };
    let on_popstate =
        Closure::<dyn FnMut()>::new(move || apply_url(store, &browser::current_url(), true));
    window.set_onpopstate(Some(on_popstate.as_ref().unchecked_ref()));
    on_popstate.forget();
    let click = Closure::<dyn FnMut(MouseEvent)>::new(move |event: MouseEvent| {
        if let Some(url) = internal_link_url(&event) {
            event.prevent_default();
            navigate(store, &url);
        }
    });
    if let Some(document) = window.document() {
        document.set_onclick(Some(click.as_ref().unchecked_ref()));
    }
    click.forget();
    // A link that opens in a new tab takes its fleet from local storage, which all tabs share. So the focused tab saves its own
    // fleet there.
    let focus = Closure::<dyn FnMut()>::new(move || store.save_selected_fleet());
    window.set_onfocus(Some(focus.as_ref().unchecked_ref()));
    focus.forget();
    // The fleet list arrives after the page has opened, so the fleet may have to be added to the URL later.
    Effect::new(move |_| {
        store.fleets.track();
        store.location.track();
        let url = browser::current_url();
        if with_fleet_param(store, &url) != url {
            replace(store, &url);
        }
    });
}

/// Returns the URL of the clicked link if the router should handle it. New tabs, downloads and API links are left to the browser.
fn internal_link_url(event: &MouseEvent) -> Option<String> {
    let is_plain_click = event.button() == 0
        && !event.ctrl_key()
        && !event.meta_key()
        && !event.shift_key()
        && !event.alt_key();
    if !is_plain_click || event.default_prevented() {
        return None;
    }
    let target: Element = event.target()?.dyn_into().ok()?;
    let link = target.closest("a[href]").ok().flatten()?;
    let url = link.get_attribute("href")?;
    let is_internal = url.starts_with('/')
        && !url.starts_with("//")
        && !url.starts_with("/v1")
        && !url.starts_with("/metrics");
    (is_internal && !link.has_attribute("download") && !link.has_attribute("target")).then_some(url)
}
