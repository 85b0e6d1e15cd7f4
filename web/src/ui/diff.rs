//! Renders the diff of two documents, side by side or unified.

use crate::pure::diff::{self, DiffRow, DiffSide};
use crate::pure::format;
use leptos::prelude::*;

/// The maximum number of rendered rows. A larger diff needs the command line.
const MAX_ROWS: usize = 3_000;

/// Renders a diff in two columns, with the old text on the left and the new text on the right.
#[component]
pub fn SideBySideDiff(unified: String) -> impl IntoView {
    let rows = diff::rows(&unified);
    let more = rows.len().saturating_sub(MAX_ROWS);
    let rendered = rows.into_iter().take(MAX_ROWS).map(row).collect_view();
    view! {
        <table class="diff" data-testid="diff">
            <colgroup><col class="number"/><col class="sign"/><col/><col class="number"/><col class="sign"/><col/></colgroup>
            <tbody>{rendered}</tbody>
        </table>
        {omission(more)}
    }
}

fn omission(lines: usize) -> Option<AnyView> {
    (lines > 0).then(|| {
        view! { <p class="cell calm">{format::integer(lines as u64)} " more lines are not shown. " <code>"config diff --unified"</code> " and " <code>"queue show"</code> " print all."</p> }.into_any()
    })
}

fn unchanged_label(count: usize) -> String {
    match count {
        1 => "1 unchanged line".to_owned(),
        _ => format!("{count} unchanged lines"),
    }
}

fn row(row: DiffRow) -> AnyView {
    match row {
        DiffRow::Unchanged(count) => {
            let text = unchanged_label(count);
            view! { <tr class="fold"><td></td><td class="code" colspan="2">{text.clone()}</td><td></td><td class="code" colspan="2">{text}</td></tr> }.into_any()
        }
        DiffRow::Pair(left, right) => {
            view! { <tr>{half(left, "old", "\u{2212}")} {half(right, "new", "+")}</tr> }.into_any()
        }
    }
}

fn half(half: Option<DiffSide>, side: &'static str, sign: &'static str) -> AnyView {
    let Some(half) = half else {
        return view! { <td class="missing number" aria-label="no such line"></td><td class="missing"></td><td class="missing code"></td> }.into_any();
    };
    let class = if half.changed { side } else { "" };
    let [before, changed, after] = half.parts;
    view! {
        <td class=format!("{class} number")>{half.line}</td>
        <td class=format!("{class} sign")>{half.changed.then_some(sign)}</td>
        <td class=format!("{class} code")>{before} {(!changed.is_empty()).then(|| view! { <u>{changed}</u> })} {after}</td>
    }
    .into_any()
}

/// Renders a diff in one column, in the unified format that the manager returns.
#[component]
pub fn UnifiedDiff(unified: String) -> impl IntoView {
    let rows = diff::rows(&unified);
    let more = rows.len().saturating_sub(MAX_ROWS);
    let rendered = rows
        .into_iter()
        .take(MAX_ROWS)
        .map(|row| match row {
            DiffRow::Unchanged(count) => view! { <tr class="fold"><td></td><td></td><td></td><td class="code">{unchanged_label(count)}</td></tr> }.into_any(),
            DiffRow::Pair(Some(left), Some(right)) if !left.changed => {
                view! { <tr><td class="number">{left.line}</td><td class="number">{right.line}</td><td></td><td class="code">{right.parts.concat()}</td></tr> }.into_any()
            }
            DiffRow::Pair(left, right) => {
                let line = |half: DiffSide, class: &'static str, sign: &'static str| {
                    let (old, new) = if class == "old" { (Some(half.line), None) } else { (None, Some(half.line)) };
                    let [before, changed, after] = half.parts;
                    view! { <tr><td class=format!("{class} number")>{old}</td><td class=format!("{class} number")>{new}</td><td class=format!("{class} sign")>{sign}</td><td class=format!("{class} code")>{before} <u>{changed}</u> {after}</td></tr> }
                };
                view! { {left.map(|l| line(l, "old", "\u{2212}"))} {right.map(|r| line(r, "new", "+"))} }.into_any()
            }
        })
        .collect_view();
    view! { <table class="diff unified" data-testid="diff"><colgroup><col class="number"/><col class="number"/><col class="sign"/><col/></colgroup><tbody>{rendered}</tbody></table> {omission(more)} }
}
