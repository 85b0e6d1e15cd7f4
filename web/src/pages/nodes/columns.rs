//! Lets the user choose the node table's columns, and saves the choice in local storage.

use crate::data::browser;
use crate::pure::columns::{self, NodeColumn};
use crate::ui::dialog::ModalDialog;
use crate::ui::icon::{IconName, IconView};
use leptos::prelude::*;

const STORAGE_KEY: &str = "columns";

/// Loads the saved columns. If the user has never chosen any, the labels column replaces the generation column once nodes have
/// labels.
pub fn load(label_keys: Memo<Vec<String>>) -> RwSignal<Vec<NodeColumn>> {
    let visible = RwSignal::new(columns::from_saved(
        browser::storage_get(STORAGE_KEY).as_deref(),
    ));
    Effect::new(move |_| {
        if !label_keys.with(Vec::is_empty) && browser::storage_get(STORAGE_KEY).is_none() {
            let fewer = columns::toggled(&columns::from_saved(None), NodeColumn::Generation);
            visible.set(columns::toggled(&fewer, NodeColumn::Labels));
        }
    });
    visible
}

/// The button and dialog for choosing the columns.
#[component]
pub fn ColumnChooser(columns: RwSignal<Vec<NodeColumn>>) -> impl IntoView {
    let open = RwSignal::new(false);
    let count = move || {
        format!(
            "Columns {} of {}",
            columns.with(Vec::len),
            NodeColumn::ALL.len()
        )
    };
    let set = move |selected: Vec<NodeColumn>| {
        browser::storage_set(STORAGE_KEY, &columns::to_saved(&selected));
        columns.set(selected);
    };
    let boxes = move || {
        let optional = NodeColumn::ALL.into_iter().skip(NodeColumn::FIXED_COUNT);
        optional.map(|column| {
            let testid = format!("column-{}", column.key());
            view! {
                <label class="check">
                    <input type="checkbox" data-testid=testid prop:checked=move || columns.with(|c| c.contains(&column))
                        on:change=move |_| set(columns::toggled(&columns.get_untracked(), column)) />
                    {column.name()}
                </label>
            }
        })
        .collect_view()
    };
    view! {
        <button type="button" class="button quiet hide-phone" data-testid="columns" aria-haspopup="dialog" on:click=move |_| open.set(true)>
            <IconView icon=IconName::Columns /> {count}
        </button>
        <ModalDialog open title="Columns" omits_fleet=true>
            <p>"State, node and host are always shown."</p>
            <div class="checks">{boxes}</div>
            <div class="dialog-foot">
                <button type="button" class="button" on:click=move |_| set(columns::from_saved(None))>"Reset"</button>
                <span class="grow"></span>
                <button type="button" class="button primary" data-testid="columns-done" on:click=move |_| open.set(false)>"Done"</button>
            </div>
        </ModalDialog>
    }
}
