//! Renders a table in which each row opens a page. A row's link stays while its numbers change, so
//! that it keeps the focus.

use leptos::prelude::*;

use super::icon::{IconName, IconView};
use crate::data::navigation;
use crate::data::store::AppStore;
use crate::pure::link_table::{Column, LinkRow, TextCell};

pub fn link_table(
    store: AppStore,
    testid: &'static str,
    columns: Vec<Column>,
    rows: Memo<Vec<LinkRow>>,
) -> AnyView {
    let default_order = columns.first().map_or("", |column| column.order);
    let headings = columns
        .iter()
        .map(|column| heading(store, *column, default_order, true));
    let headings = Vec::from_iter(headings);
    let names = move || {
        let rows = rows.read();
        Vec::from_iter(
            rows.iter()
                .map(|row| (row.url.clone(), row.method.clone(), row.name.clone())),
        )
    };
    let render = move |(url, method, name)| {
        let identity = LinkRow {
            url,
            method,
            name,
            cells: Vec::new(),
        };
        row(identity, &columns, rows)
    };
    view! {
        <table class="table link-table" data-testid=testid hidden=move || rows.read().is_empty()>
            <thead><tr>{headings}</tr></thead>
            <tbody><For each=names key=Clone::clone children=render /></tbody>
        </table>
    }
    .into_any()
}

/// A column's heading, which sorts through the URL. With `can_reverse`, a second click reverses the order.
pub fn heading(
    store: AppStore,
    column: Column,
    default_order: &'static str,
    can_reverse: bool,
) -> AnyView {
    if column.order.is_empty() {
        return view! { <th scope="col" class=column.class>{column.label}</th> }.into_any();
    }
    // Numbers and times begin with the highest.
    let begins_descending = column.class.contains("number");
    let is_chosen =
        move || store.location.read().get("order").unwrap_or(default_order) == column.order;
    let is_reversed = move || store.location.read().get("reverse").is_some();
    let is_descending = move || is_chosen().then(|| begins_descending != is_reversed());
    let choose = move |_| {
        let reverse = if can_reverse && is_chosen() && !is_reversed() {
            "true"
        } else {
            ""
        };
        navigation::update_query(
            store,
            &[("order", column.order), ("reverse", reverse), ("after", "")],
        );
    };
    let icon = move || {
        let icon = if is_descending()? {
            IconName::SortedDown
        } else {
            IconName::SortedUp
        };
        Some(view! { <IconView icon /> })
    };
    let direction = move || {
        Some(if is_descending()? {
            "descending"
        } else {
            "ascending"
        })
    };
    view! {
        <th scope="col" class=column.class aria-sort=direction>
            <button type="button" class="head-sort" data-testid=format!("order-{}", column.order) on:click=choose>{column.label} {icon}</button>
        </th>
    }
    .into_any()
}

fn row(identity: LinkRow, columns: &[Column], rows: Memo<Vec<LinkRow>>) -> AnyView {
    let LinkRow {
        url, method, name, ..
    } = identity.clone();
    let cells = Memo::new(move |_| {
        let rows = rows.read();
        let own = rows.iter().find(|row| {
            row.name == identity.name && row.method == identity.method && row.url == identity.url
        });
        own.map(|row| row.cells.clone()).unwrap_or_default()
    });
    let values = columns.iter().skip(1).enumerate().map(|(index, column)| {
        let content = move || cells.read().get(index).cloned().map(text_cell);
        view! { <td class=column.class>{content}</td> }
    });
    let values = Vec::from_iter(values);
    let mut label = name.clone().into_any();
    if !method.is_empty() {
        label = view! { <code class="verb">{method}</code> " " {path_text(&name)} }.into_any();
    }
    if !url.is_empty() {
        label = view! { <a class="row-link" href=url>{label}</a> }.into_any();
    }
    let class = format!("name {}", columns.first().map_or("", |column| column.class));
    view! { <tr data-name=name><td class=class>{label}</td>{values}</tr> }.into_any()
}

pub fn text_cell(cell: TextCell) -> AnyView {
    view! { <span class=cell.class>{cell.text}</span> }.into_any()
}

/// A path that is never cut, and wraps before a slash.
pub fn path_text(path: &str) -> AnyView {
    let segments = path
        .split_inclusive('/')
        .map(|segment| view! { {segment.to_owned()}<wbr /> });
    view! { <code class="path">{Vec::from_iter(segments)}</code> }.into_any()
}

/// A titled cell around a table. `note` says what the table covers, or why it is empty.
pub fn table_section(title: &'static str, table: AnyView, note: Memo<String>) -> AnyView {
    view! {
        <section class="cell flush table-section" aria-label=title>
            <div class="cell-head"><h2>{title}</h2></div>
            {table}
            <p class="note">{note}</p>
        </section>
    }
    .into_any()
}

/// A row of labelled values under a page's header.
pub fn facts(facts: Vec<(&'static str, TextCell)>) -> AnyView {
    let items = facts
        .into_iter()
        .map(|(label, value)| view! { <div><dt>{label}</dt><dd>{text_cell(value)}</dd></div> });
    view! { <dl class="facts wrapping" data-testid="facts">{Vec::from_iter(items)}</dl> }.into_any()
}
