//! The plain text area that stands in for CodeMirror, with the check's findings shown at their lines.
//!
//! The text is edited in a native `textarea` that is as tall as its content, so keyboard handling, input methods and screen
//! readers work as usual. The markers are in a layer behind it, where empty SVG elements act as spacers between them.

use super::check;
use super::draft::EditorDraft;
use crate::data::store::AppStore;
use crate::pure::text_position;
use crate::ui::mark::MarkIcon;
use krakend_api::Finding;
use leptos::prelude::*;

const LINE_PX: usize = 20;
/// Line numbers are rendered in chunks of this size, so that adding a line rarely re-renders them.
const LINE_NUMBER_CHUNK: usize = 500;

#[component]
pub fn DraftTextArea(store: AppStore, draft: EditorDraft) -> impl IntoView {
    let field = NodeRef::<leptos::html::Textarea>::new();
    let count = Memo::new(move |_| draft.text.with(|t| t.matches('\n').count() + 1));
    // The length of the longest line in bytes, which is an upper bound on its columns.
    let widest = Memo::new(move |_| {
        let widest = |t: &String| t.split('\n').map(str::len).max();
        draft.text.with(widest).unwrap_or(0)
    });
    let numbered = Memo::new(move |_| count.get().next_multiple_of(LINE_NUMBER_CHUNK));
    let numbers = move || {
        let all = 1..=numbered.get();
        all.map(|n| format!("{n}\n")).collect::<String>()
    };
    let marks = Memo::new(move |_| {
        let findings = |c: &Option<check::DraftCheckResult>| {
            let findings = c.as_ref().map_or(&[][..], |c| &c.findings);
            draft
                .finding_lines
                .with(|lines| text_position::marked_lines(findings, lines))
        };
        draft.check_result.with(findings)
    });
    let update_cursor = move || {
        if let Some(field) = field.get_untracked() {
            let index = field.selection_start().ok().flatten().unwrap_or(0) as usize;
            let update_cursor = draft
                .text
                .with_untracked(|t| text_position::line_and_column(t, index));
            draft.cursor.set(update_cursor);
        }
    };
    Effect::new(move |_| {
        let Some(field) = field.get() else { return };
        draft.text.with(|text| {
            // Typed text is in the field already, and setting it again would move the caret.
            if field.value() != *text {
                field.set_value(text);
            }
        });
        if let Some((line, column)) = draft.take_caret_request() {
            let offset = draft
                .text
                .with(|it| text_position::utf16_offset(it, line, column));
            let offset = u32::try_from(offset).unwrap_or(0);
            field
                .set_selection_range(offset, offset)
                .unwrap_or_default();
            // Focus after moving the caret, so that the browser scrolls to it.
            field.focus().unwrap_or_default();
            draft.cursor.set((line, column));
        }
    });
    view! {
        <div class="editor-scroll">
            <div class="editor-gutter" aria-hidden="true">
                <div class="editor-marks">{marker_rows(draft, marks, gutter_icon)}</div>
                <pre>{numbers}</pre>
            </div>
            <div class="editor-text">
                <div class="editor-marks" aria-hidden="true">{marker_rows(draft, marks, inline_message)}</div>
                <textarea node_ref=field data-testid="editor" aria-label="Configuration, JSON" aria-describedby=check::SUMMARY_ID
                    aria-invalid=move || (draft.error_count.get() > 0).then_some("true") spellcheck="false" autocomplete="off" wrap="off"
                    rows=count cols=move || widest.get() + 2
                    on:input=move |e| { draft.set_text(store, event_target_value(&e)); update_cursor(); }
                    on:keyup=move |_| update_cursor() on:click=move |_| update_cursor()></textarea>
            </div>
        </div>
    }
}

/// The marked lines, as (line number, index of the finding) pairs.
type LinesWithFindings = Memo<Vec<(usize, usize)>>;

/// Renders a marker at the vertical position of each marked line.
fn marker_rows(
    draft: EditorDraft,
    marks: LinesWithFindings,
    row: fn(&str, &Finding) -> AnyView,
) -> impl IntoView {
    move || {
        let mut next = 1;
        draft.check_result.with(|c| {
            let c = c.as_ref()?;
            let marker_rows = marks.get().into_iter().filter_map(|(line, index)| {
                let row = row(&c.text, c.findings.get(index)?);
                let space = (line - next) * LINE_PX;
                next = line + 1;
                Some(view! { <svg width="1" height=space></svg> {row} })
            });
            Some(marker_rows.collect_view())
        })
    }
}

/// Renders a finding's icon next to the line number.
fn gutter_icon(_: &str, finding: &Finding) -> AnyView {
    let (class, mark, _) = check::severity_style(finding);
    view! { <p class=class><MarkIcon mark /></p> }.into_any()
}

/// Underlines the offending token, and renders the finding's message after the end of the line.
fn inline_message(text: &str, finding: &Finding) -> AnyView {
    let (class, _, label) = check::severity_style(finding);
    let [before, token, after] = text_position::split_at_finding(text, finding).map(str::to_owned);
    view! { <p class=class><span>{before} <u>{token}</u> {after}</span> <strong>{label}</strong> <span>{finding.message.clone()}</span></p> }.into_any()
}
