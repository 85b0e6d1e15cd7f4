//! Input controls: the time range picker, segmented control, drop-down, search field and fleet selection.

use super::icon::{IconName, IconView};
use crate::data::store::AppStore;
use crate::pure::scope::PRESET_RANGES;
use leptos::prelude::*;

/// Selects the time range of all charts.
#[component]
pub fn TimeRangePicker(store: AppStore) -> impl IntoView {
    let buttons = PRESET_RANGES
        .into_iter()
        .map(|range| {
            view! {
                <button type="button" aria-pressed=move || (store.range_s.get() == range.seconds && store.location.with(|p| p.get("from").is_none())).to_string() on:click=move |_| store.select_range(range)>
                    {range.label}
                </button>
            }
        })
        .collect_view();
    view! { <div class="segments ranges" role="group" aria-label="Time range">{buttons}</div> }
}

/// A row of buttons for choosing one of a few options.
#[component]
pub fn SegmentedControl<T>(
    label: &'static str,
    choices: Vec<(T, &'static str)>,
    #[prop(into)] chosen: Signal<T>,
    choose: impl Fn(T) + Clone + Send + Sync + 'static,
) -> impl IntoView
where
    T: Clone + PartialEq + Send + Sync + 'static,
{
    let buttons = choices
        .into_iter()
        .map(|(value, text)| {
            let (choose, option_value) = (choose.clone(), value.clone());
            view! {
                <button type="button" aria-pressed=move || (chosen.get() == option_value).to_string() on:click=move |_| choose(value.clone())>{text}</button>
            }
        })
        .collect_view();
    view! { <div class="segments" role="group" aria-label=label>{buttons}</div> }
}

/// A drop-down that uses the browser's native `select` element.
#[component]
pub fn Dropdown(
    label: &'static str,
    /// The options, as (value, label) pairs.
    #[prop(into)]
    choices: Signal<Vec<(String, String)>>,
    #[prop(into)] chosen: Signal<String>,
    choose: impl Fn(String) + Clone + Send + Sync + 'static,
    #[prop(optional)] testid: &'static str,
) -> impl IntoView {
    view! {
        <label class="choice">
            <span>{label} ":"</span>
            <select data-testid=testid prop:value=chosen on:change=move |e| choose(event_target_value(&e))>
                {move || choices.get().into_iter().map(|(value, text)| {
                    let option_value = value.clone();
                    view! { <option value=value selected=move || chosen.get() == option_value>{text}</option> }
                }).collect_view()}
            </select>
            <IconView icon=IconName::Down />
        </label>
    }
}

/// The search field, which the `/` shortcut focuses.
#[component]
pub fn SearchField(
    placeholder: &'static str,
    #[prop(into)] text: Signal<String>,
    change: impl Fn(String) + Send + Sync + 'static,
    #[prop(optional, into)] enter: Option<Callback<String>>,
) -> impl IntoView {
    view! {
        <div class="search" role="search">
            <IconView icon=IconName::Search />
            <input type="search" data-testid="search" aria-label=placeholder placeholder=placeholder prop:value=text autocomplete="off" spellcheck="false"
                on:input=move |e| change(event_target_value(&e))
                on:keydown=move |e: web_sys::KeyboardEvent| {
                    if e.key() == "Enter" && let Some(enter) = enter {
                        enter.run(event_target_value(&e));
                    }
                } />
            <kbd aria-hidden="true">"/"</kbd>
        </div>
    }
}

/// Selects any number of fleets.
#[component]
pub fn FleetCheckboxes(
    store: AppStore,
    chosen: RwSignal<Vec<String>>,
    testid_prefix: &'static str,
) -> impl IntoView {
    let toggle = move |name: &str| {
        chosen.update(|chosen| match chosen.iter().position(|c| c == name) {
            Some(index) => drop(chosen.remove(index)),
            None => chosen.push(name.to_owned()),
        });
    };
    let boxes = move || {
        let fleets = store.fleets.get();
        fleets
            .into_iter()
            .map(|fleet| {
                let testid = format!("{testid_prefix}-{}", fleet.name);
                let (name, fleet_name) = (fleet.name.clone(), fleet.name.clone());
                let checked = move || chosen.with(|c| c.contains(&fleet_name));
                view! { <label class="check"><input type="checkbox" data-testid=testid prop:checked=checked on:change=move |_| toggle(&name) /> {fleet.name}</label> }
            })
            .collect_view()
    };
    view! {
        <p class="label">"Fleets"</p>
        <div class="checks" role="group" aria-label="Fleets">{boxes}</div>
    }
}
