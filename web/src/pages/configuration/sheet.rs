//! The text of the draft, with what the check found at its lines.
//!
//! Text is edited in a field as high as all its lines, so keys, input methods and readers have what browsers give them. Marks lie below
//! it; a drawing of nothing keeps the lines between them free.

use super::check;
use super::editor::Draft;
use crate::data::store::Store;
use crate::pure::lines;
use crate::ui::mark::MarkIcon;
use krakend_api::Finding;
use leptos::prelude::*;

const LINE_PX: usize = 20;
/// Numbers are written for so many lines at once, so that a new line draws none of them anew.
const NUMBERS: usize = 500;

#[component]
pub fn Sheet(store: Store, draft: Draft) -> impl IntoView {
    let count = Memo::new(move |_| draft.text.with(|t| t.matches('\n').count() + 1));
    // In bytes, which are as many as there are columns or more.
    let widest = Memo::new(move |_| {
        let widest = |t: &String| t.split('\n').map(str::len).max();
        draft.text.with(widest).unwrap_or(0)
    });
    let numbered = Memo::new(move |_| count.get().next_multiple_of(NUMBERS));
    let numbers = move || {
        let all = 1..=numbered.get();
        all.map(|n| format!("{n}\n")).collect::<String>()
    };
    let marks = Memo::new(move |_| {
        let findings = |c: &Option<check::Checked>| {
            let findings = c.as_ref().map_or(&[][..], |c| &c.findings);
            draft.lines.with(|lines| lines::marked(findings, lines))
        };
        draft.checked.with(findings)
    });
    let place = move || {
        if let Some(field) = draft.field.get_untracked() {
            let at = field.selection_start().ok().flatten().unwrap_or(0) as usize;
            let place = draft.text.with_untracked(|t| lines::caret(t, at));
            draft.cursor.set(place);
        }
    };
    // What is typed is in the field already.
    let text = move || {
        draft.loaded.track();
        draft.text.get_untracked()
    };
    view! {
        <p class="reader" role="status" data-testid="line-finding">{move || here(draft, marks)}</p>
        <div class="editor-scroll">
            <div class="editor-gutter" aria-hidden="true">
                <div class="editor-marks">{rows(draft, marks, sign)}</div>
                <pre>{numbers}</pre>
            </div>
            <div class="editor-text">
                <div class="editor-marks" aria-hidden="true">{rows(draft, marks, sentence)}</div>
                <textarea node_ref=draft.field data-testid="editor" aria-label="Configuration, JSON" aria-describedby=check::SUMMARY
                    aria-invalid=move || (draft.errors.get() > 0).then_some("true") spellcheck="false" autocomplete="off" wrap="off"
                    rows=count cols=move || widest.get() + 2 prop:value=text
                    on:input=move |e| { draft.write(store, event_target_value(&e)); place(); }
                    on:keyup=move |_| place() on:click=move |_| place()></textarea>
            </div>
        </div>
    }
}

/// Marked lines, each with the place of its finding.
type Marks = Memo<Vec<(usize, usize)>>;

/// Draws marked lines at their heights.
fn rows(draft: Draft, marks: Marks, row: fn(&str, &Finding) -> AnyView) -> impl IntoView {
    move || {
        let mut next = 1;
        draft.checked.with(|c| {
            let c = c.as_ref()?;
            let rows = marks.get().into_iter().filter_map(|(line, at)| {
                let row = row(&c.text, c.findings.get(at)?);
                let space = (line - next) * LINE_PX;
                next = line + 1;
                Some(view! { <svg width="1" height=space></svg> {row} })
            });
            Some(rows.collect_view())
        })
    }
}

/// What is wrong in the line of the caret: told as it comes there.
fn here(draft: Draft, marks: Marks) -> Option<String> {
    let line = draft.cursor.get().0;
    let at = marks.with(|m| m.iter().find(|m| m.0 == line).map(|m| m.1))?;
    draft.checked.with(|c| {
        let finding = c.as_ref()?.findings.get(at)?;
        Some(format!("{}: {}", check::grade(finding).2, finding.message))
    })
}

/// Beside the number of a line.
fn sign(_: &str, finding: &Finding) -> AnyView {
    let (class, mark, _) = check::grade(finding);
    view! { <p class=class><MarkIcon mark /></p> }.into_any()
}

/// Below the thing that is wrong, and after the end of its line.
fn sentence(text: &str, finding: &Finding) -> AnyView {
    let (class, _, word) = check::grade(finding);
    let [before, thing, after] = lines::around(text, finding).map(str::to_owned);
    view! { <p class=class><span>{before} <u>{thing}</u> {after}</span> <strong>{word}</strong> <span>{finding.message.clone()}</span></p> }.into_any()
}
