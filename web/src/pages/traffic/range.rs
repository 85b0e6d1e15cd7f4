//! Lets the user enter a custom time range, as an alternative to the preset ranges that end now.

use crate::data::navigation;
use crate::data::store::AppStore;
use crate::pure::clock;
use crate::pure::route::PageLocation;
use crate::ui::dialog::ModalDialog;
use crate::ui::icon::{IconName, IconView};
use leptos::html::Input;
use leptos::prelude::*;

/// The longest range that the managers accept.
const MAX_RANGE_MS: i64 = 31 * 86_400_000;
const MIN_RANGE_MS: i64 = 60_000;

/// Parses the custom range in the URL into Unix milliseconds.
pub fn from_location(location: &PageLocation) -> Option<(i64, i64)> {
    let (from, to) = (
        clock::parse(location.get("from")?)?,
        clock::parse(location.get("to")?)?,
    );
    (from < to).then_some((from, to))
}

/// Returns the end time and the length in seconds of the charts' range: the custom range if there is one, otherwise the selected
/// preset.
pub fn effective_range(store: AppStore, custom: Option<(i64, i64)>) -> (i64, u32) {
    match custom {
        Some((from, to)) => (to, u32::try_from((to - from) / 1000).unwrap_or(u32::MAX)),
        None => (store.clock_ms.get(), store.range_s.get()),
    }
}

/// The button and dialog for choosing a custom time range.
#[component]
pub fn CustomRangePicker(store: AppStore, named: Memo<Option<(i64, i64)>>) -> impl IntoView {
    let open = RwSignal::new(false);
    let label = move || {
        let (zone, (to, range_s)) = (store.zone(), effective_range(store, named.get()));
        let (from, now) = (to - i64::from(range_s) * 1000, store.now_ms());
        format!(
            "{} to {}",
            zone.format_datetime(from, now),
            zone.format_datetime(to, now)
        )
    };
    view! {
        <button type="button" class="button" data-testid="between" title="Custom time range" aria-pressed=move || named.get().is_some().to_string() aria-haspopup="dialog" on:click=move |_| open.set(true)>
            <span class="hide-phone">{label}</span> <IconView icon=IconName::Down />
        </button>
        <ModalDialog open title="Custom time range" omits_fleet=true>
            <CustomRangeForm store named open />
        </ModalDialog>
    }
}

#[component]
fn CustomRangeForm(
    store: AppStore,
    named: Memo<Option<(i64, i64)>>,
    open: RwSignal<bool>,
) -> impl IntoView {
    let (from, to) = (NodeRef::<Input>::new(), NodeRef::<Input>::new());
    let error = RwSignal::new(None::<&'static str>);
    let zone = store.zone();
    let (start, end) = named.get_untracked().unwrap_or_else(|| {
        let now = store.now_ms();
        (now - i64::from(store.range_s.get_untracked()) * 1000, now)
    });
    let read = move |field: NodeRef<Input>| {
        let text = field.get_untracked().map(|f| f.value());
        text.and_then(|text| zone.parse_input(&text))
    };
    let apply = move |_| {
        let problem = match (read(from), read(to)) {
            (Some(from), Some(to)) => validate(from, to, store.now_ms()),
            _ => Some("Enter both times."),
        };
        error.set(problem);
        if let (None, Some(from), Some(to)) = (problem, read(from), read(to)) {
            open.set(false);
            set_custom_range(store, Some((from, to)));
        }
    };
    view! {
        <div class="pair-of-fields">
            <label>"From" <span class="field"><input type="datetime-local" data-testid="from" required node_ref=from value=zone.format_input(start) on:input=move |_| error.set(None) /></span></label>
            <label>"To" <span class="field"><input type="datetime-local" data-testid="to" required node_ref=to value=zone.format_input(end) on:input=move |_| error.set(None) /></span></label>
        </div>
        <p class="field-note" role="alert">{move || error.get()}</p>
        <div class="dialog-foot">
            {named.get_untracked().is_some().then(|| view! {
                <button type="button" class="button" data-testid="live-range" on:click=move |_| { open.set(false); set_custom_range(store, None); }>"Back to live"</button>
            })}
            <span class="grow"></span>
            <button type="button" class="button" on:click=move |_| open.set(false)>"Cancel"</button>
            <button type="button" class="button primary" data-testid="apply-range" on:click=apply>"Apply"</button>
        </div>
    }
}

fn validate(from: i64, to: i64, now: i64) -> Option<&'static str> {
    if to - from < MIN_RANGE_MS {
        return Some("The range must be at least 1 minute.");
    }
    if to - from > MAX_RANGE_MS {
        return Some("The range cannot exceed 31 days.");
    }
    (from > now).then_some("The range starts in the future.")
}

fn set_custom_range(store: AppStore, custom: Option<(i64, i64)>) {
    let (from, to) = custom.map_or_else(Default::default, |(from, to)| {
        (clock::rfc3339(from), clock::rfc3339(to))
    });
    navigation::update_query(store, &[("from", &from), ("to", &to)]);
}
