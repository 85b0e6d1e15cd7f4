//! The list of the draft's endpoints.

use super::FormState;
use crate::data::{browser, navigation};
use crate::pages::configuration::check::severity_style;
use crate::pure::endpoint_form::{self, EndpointRow};
use crate::pure::{format, route};
use crate::ui::control::SearchField;
use crate::ui::keyboard::move_row_focus;
use crate::ui::link_table::path_text;
use crate::ui::mark::MarkIcon;
use leptos::prelude::*;

/// The filter finds the others.
const MAX_ROWS: usize = 300;

pub fn endpoint_list(form: FormState) -> AnyView {
    let store = form.store;
    let filter = Memo::new(move |_| {
        store
            .location
            .with(|it| it.get("q").unwrap_or_default().to_owned())
    });
    let team = form.draft.team;
    let rows = Memo::new(move |_| {
        let rows = |document| endpoint_form::rows(document, &filter.get());
        form.document
            .read()
            .as_ref()
            .map_or_else(|_| Vec::new(), rows)
    });
    let shown = move || {
        let selected = form.selected.get();
        let is_shown = |(position, row): &(usize, EndpointRow)| {
            *position < MAX_ROWS || Some(row.index) == selected
        };
        let rows = rows.get().into_iter().enumerate().filter(is_shown);
        rows.map(|it| it.1).collect::<Vec<_>>()
    };
    let footer = move || match rows.with(Vec::len) {
        0 if filter.with(String::is_empty) => Some("No endpoints yet.".to_owned()),
        0 => Some("No endpoint matches.".to_owned()),
        count if count > MAX_ROWS => Some(format!(
            "{MAX_ROWS} of {} are shown. Use the filter.",
            format::integer(count as u64)
        )),
        _ => None,
    };
    let link = move |endpoint: &str| {
        route::build_url(
            "/configuration/endpoints",
            &[
                ("endpoint", endpoint),
                ("q", &filter.get()),
                ("team", &team.get_value().unwrap_or_default()),
            ],
        )
    };
    // The list is one tab stop, and the arrow keys move within it.
    let tab_stop = Memo::new(move |_| {
        let rows = rows.read();
        let selected = rows
            .iter()
            .find(|row| Some(row.index) == form.selected.get());
        selected.or(rows.first()).map(|row| row.index)
    });
    let move_focus = |event: web_sys::KeyboardEvent| {
        let delta = match event.key().as_str() {
            "ArrowDown" => 1,
            "ArrowUp" => -1,
            _ => return,
        };
        event.prevent_default();
        move_row_focus(delta);
    };
    let focus_form = |_| request_animation_frame(|| browser::focus(".form-body"));
    let item = move |row: EndpointRow| {
        let index = row.index;
        let mark = move || {
            form.findings.with(|all| {
                let own = all
                    .iter()
                    .filter(|it| endpoint_form::endpoint_index(&it.pointer) == Some(index));
                let (_, mark, label) = severity_style(own.min_by_key(|it| &it.severity)?);
                Some(view! { <MarkIcon mark /> <span class="reader">{label}</span> })
            })
        };
        view! {
            <li><a class="row-link" href=move || link(&index.to_string()) data-testid=format!("endpoint-{index}") tabindex=move || if tab_stop.get() == Some(index) { "0" } else { "-1" }
                aria-current=move || (form.selected.get() == Some(index)).then_some("true") on:click=focus_form>
                <small>{row.method}</small> {path_text(&row.path)} {mark}
            </a></li>
        }
    };
    view! {
        <nav class="endpoint-list" aria-label="Endpoints">
            <div class="endpoint-list-head">
                <SearchField placeholder="Filter endpoints" text=filter change=move |text: String| navigation::update_query(store, &[("q", &text)]) />
                <button type="button" class="button add" data-testid="add-endpoint" on:click=move |_| form.add_endpoint()>"Add endpoint"</button>
            </div>
            <ul on:keydown=move_focus>
                {team.read_value().is_none().then(|| view! { <li><a class="row-link" href=move || link("all") data-testid="all-endpoints" aria-current=move || form.selected.get().is_none().then_some("true")>"Settings for all endpoints"</a></li> })}
                <For each=shown key=|row| format!("{} {} {}", row.index, row.method, row.path) children=item />
            </ul>
            {move || footer().map(|text| view! { <p class="list-note">{text}</p> })}
        </nav>
    }
    .into_any()
}
