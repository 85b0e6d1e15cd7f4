//! Modal dialogs. They use the native `dialog` element, which traps the focus and closes on Esc.

use super::mark::MarkIcon;
use crate::data::browser;
use crate::data::store::{AppStore, ConfirmPrompt};
use crate::pure::event::StatusMark;
use leptos::html;
use leptos::prelude::*;
use leptos::task::spawn_local;
use wasm_bindgen::JsCast;

/// A dialog that is open while `open` is true.
#[component]
pub fn ModalDialog(
    open: RwSignal<bool>,
    #[prop(into)] title: Signal<String>,
    #[prop(optional)] wide: bool,
    /// Set if it changes nothing in the page's fleet, which it otherwise names.
    #[prop(optional)]
    omits_fleet: bool,
    /// While true, Esc does not close the dialog, because its content cannot be shown again.
    #[prop(optional, into)]
    ignores_escape: Signal<bool>,
    children: ChildrenFn,
) -> impl IntoView {
    let node = NodeRef::<html::Dialog>::new();
    Effect::new(move |_| {
        let (Some(dialog), open) = (node.get(), open.get()) else {
            return;
        };
        if open && !dialog.open() {
            show_from_top(&dialog);
        } else if !open && dialog.open() {
            dialog.close();
        }
    });
    // Browsers let a page prevent only the first `cancel` event, so the key must not get that far.
    let on_keydown = move |event: web_sys::KeyboardEvent| {
        if event.key() == "Escape" && ignores_escape.get_untracked() {
            event.prevent_default();
        }
        submit_on_enter(event);
    };
    Effect::new(move |_| {
        if let Some(dialog) = node.get() {
            let closed_by = if ignores_escape.get() {
                "none"
            } else {
                "closerequest"
            };
            dialog
                .set_attribute("closedby", closed_by)
                .unwrap_or_default();
        }
    });
    let store = use_context::<AppStore>().filter(|_| !omits_fleet);
    let fleet = move || fleet_line(store?.page_fleet());
    view! {
        <dialog class="dialog" class:wide=wide node_ref=node aria-label=title on:close=move |_| open.set(false) on:keydown=on_keydown
            on:cancel=move |event: web_sys::Event| if ignores_escape.get_untracked() { event.prevent_default() }>
            {move || open.get().then(|| view! { <div class="dialog-body"><h2 tabindex="-1">{title}</h2> {fleet()} {children()}</div> })}
        </dialog>
    }
}

/// Enter in a text field presses the dialog's main button. A `form` element does that by itself.
fn submit_on_enter(event: web_sys::KeyboardEvent) {
    const TEXT_FIELD: &str = "input:not([type=checkbox], [type=radio], [type=file], form input)";
    if event.key() != "Enter" || event.default_prevented() || event.is_composing() {
        return;
    }
    let button = || {
        let field = event.target()?.dyn_into::<web_sys::Element>().ok()?;
        if !field.matches(TEXT_FIELD).ok()? {
            return None;
        }
        let dialog = field.closest("dialog").ok()??;
        let button = dialog.query_selector(".dialog-foot .primary").ok()??;
        button.dyn_into::<web_sys::HtmlElement>().ok()
    };
    if let Some(button) = button() {
        event.prevent_default();
        button.click();
    }
}

fn fleet_line(fleet: Option<String>) -> Option<AnyView> {
    Some(view! { <p class="dialog-fleet" data-testid="dialog-fleet">"Fleet " <strong>{fleet?}</strong></p> }.into_any())
}

/// The browser scrolls to the focused control, which is at the end. A long dialog starts at its heading instead, because the
/// gravest warnings come first.
fn show_from_top(dialog: &web_sys::HtmlDialogElement) {
    dialog.show_modal().unwrap_or_default();
    if dialog.scroll_top() > 0 {
        browser::focus("dialog[open] h2");
        dialog.set_scroll_top(0);
    }
}

/// Shows the store's pending confirmation prompt.
#[component]
pub fn ConfirmDialog(store: AppStore) -> impl IntoView {
    let open = RwSignal::new(false);
    Effect::new(move |_| open.set(store.prompt.with(Option::is_some)));
    Effect::new(move |_| {
        if !open.get() && store.prompt.with_untracked(Option::is_some) {
            store.prompt.set(None);
        }
    });
    let node = NodeRef::<html::Dialog>::new();
    Effect::new(move |_| {
        let (Some(dialog), open) = (node.get(), open.get()) else {
            return;
        };
        if open && !dialog.open() {
            show_from_top(&dialog);
        } else if !open && dialog.open() {
            dialog.close();
        }
    });
    let label = move || store.prompt.with(|a| a.as_ref().map(|a| a.title.clone()));
    view! {
        <dialog class="dialog" node_ref=node aria-label=label on:close=move |_| open.set(false)>
            {move || store.prompt.get().map(|prompt| view! { <ConfirmForm store prompt open /> })}
        </dialog>
    }
}

#[component]
fn ConfirmForm(store: AppStore, prompt: ConfirmPrompt, open: RwSignal<bool>) -> impl IntoView {
    let typed = RwSignal::new(String::new());
    let busy = RwSignal::new(false);
    let error = RwSignal::new(None::<String>);
    let required_input = prompt.required_input.clone();
    let ready = {
        let required_input = required_input.clone();
        move || {
            required_input
                .as_ref()
                .is_none_or(|name| typed.get().trim() == name)
                && !busy.get()
        }
    };
    let can_confirm = Memo::new(move |_| ready());
    let run = prompt.run.clone();
    let submit = move || {
        if !can_confirm.get_untracked() {
            return;
        }
        busy.set(true);
        error.set(None);
        let future = run();
        spawn_local(async move {
            match future.await {
                Ok(text) => {
                    open.set(false);
                    store.show_toast(text, false);
                }
                Err(failure) => {
                    busy.set(false);
                    error.set(Some(failure.message()));
                }
            }
        });
    };
    let submit_on_enter = submit.clone();
    let lines = prompt
        .consequences
        .into_iter()
        .map(|(bold, rest)| view! { <p><strong>{bold}</strong> " " {rest}</p> })
        .collect_view();
    let choices = store.prompt_options.get_untracked().into_iter();
    let choices: Vec<_> = choices
        .map(|(value, label)| option_checkbox(store, value, label))
        .collect();
    let (confirm_label, busy_text) = (
        prompt.confirm_label.clone(),
        format!("{}\u{2026}", prompt.confirm_label),
    );
    let class = if prompt.dangerous {
        "button danger filled"
    } else {
        "button primary"
    };
    let needs_input = required_input.is_some();
    // Enter confirms only what has no warning.
    let focuses_confirm = !needs_input && !prompt.dangerous;
    view! {
        <div class="dialog-body with-mark">
            <MarkIcon mark=if prompt.dangerous { StatusMark::Unreachable } else { StatusMark::Leader } />
            <h2 tabindex="-1">{prompt.title}</h2>
            {move || fleet_line(store.prompt_fleet.get())}
            {lines}
            {choices}
            {required_input.map(|name| view! {
                <label for="confirm-name">"Type " <code>{name}</code> " to confirm"</label>
                <div class="field">
                    <input id="confirm-name" data-testid="confirm-name" autocomplete="off" spellcheck="false" autofocus
                        on:input=move |e| typed.set(event_target_value(&e))
                        on:keydown=move |e: web_sys::KeyboardEvent| if e.key() == "Enter" { submit_on_enter() } />
                </div>
            })}
            <p class="field-note" role="alert">{move || error.get()}</p>
            <div class="dialog-foot">
                <button type="button" class="button" autofocus={!needs_input && !focuses_confirm} on:click=move |_| open.set(false)>{prompt.cancel_label}</button>
                <button type="button" class=class data-testid="confirm" autofocus=focuses_confirm prop:disabled=move || !can_confirm.get() on:click=move |_| submit()>
                    {move || if busy.get() { busy_text.clone() } else { confirm_label.clone() }}
                </button>
            </div>
        </div>
    }
}

fn option_checkbox(store: AppStore, value: String, label: String) -> AnyView {
    let toggle = move |event: web_sys::Event| {
        store.checked_options.update(|checked| {
            checked.retain(|it| *it != value);
            checked.extend(event_target_checked(&event).then(|| value.clone()));
        });
    };
    view! { <label class="check choice" on:change=toggle><input type="checkbox" data-testid="choice" /> {label}</label> }.into_any()
}
