//! The draft as text: in CodeMirror, or in a plain text area if that cannot be loaded.

use super::check::{self, SUMMARY_ID};
use super::draft::EditorDraft;
use super::text_area::DraftTextArea;
use crate::data::code_editor::{CodeEditor, CodeEditorCallbacks, CodeEditorModule};
use crate::data::store::AppStore;
use crate::ui::cell;
use krakend_api::Finding;
use leptos::html::Div;
use leptos::prelude::*;
use leptos::task::spawn_local;

/// More findings are listed beside the editor, but not marked in it.
const MAX_MARKED_FINDINGS: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum EditorState {
    Loading,
    Mounted,
    Unavailable,
}

#[component]
pub fn DraftTextEditor(store: AppStore, draft: EditorDraft) -> impl IntoView {
    let state = RwSignal::new(EditorState::Loading);
    let container = NodeRef::<Div>::new();
    let editor = StoredValue::new_local(None::<CodeEditor>);
    spawn_local(async move {
        let module = CodeEditorModule::load().await;
        // The component may have been unmounted during the download.
        let Some(parent) = container.try_get_untracked() else {
            return;
        };
        let callbacks = CodeEditorCallbacks {
            on_change: Box::new(move |text| draft.set_text(store, text)),
            on_cursor: Box::new(move |line, column| draft.cursor.set((line, column))),
        };
        let mounted = module.zip(parent).and_then(|(module, parent)| {
            module.mount(&parent, SUMMARY_ID, &draft.text.get_untracked(), callbacks)
        });
        state.set(if mounted.is_some() {
            EditorState::Mounted
        } else {
            EditorState::Unavailable
        });
        editor.set_value(mounted);
    });
    let keep_updated = move |update: fn(&CodeEditor, EditorDraft)| {
        Effect::new(move |_| {
            state.track();
            editor.with_value(|editor| editor.iter().for_each(|it| update(it, draft)));
        });
    };
    keep_updated(|editor, draft| draft.text.with(|it| editor.set_text(it)));
    keep_updated(|editor, draft| editor.set_findings(&marked_findings(draft)));
    keep_updated(|editor, draft| {
        draft
            .format
            .with(|it| it.value.iter().for_each(|it| editor.set_format(it)))
    });
    keep_updated(|editor, draft| {
        if let Some((line, column)) = draft.take_caret_request() {
            editor.go_to(line, column);
        }
    });
    view! {
        <p class="reader" role="status" data-testid="line-finding">{move || finding_at_caret(draft)}</p>
        {move || match state.get() {
            EditorState::Loading => view! { <div class="cell">{cell::placeholder(None)}</div> }.into_any(),
            EditorState::Mounted => ().into_any(),
            EditorState::Unavailable => view! { <DraftTextArea store draft /> }.into_any(),
        }}
        <div class="code-editor" node_ref=container></div>
    }
}

/// The findings at their current lines. Only a new check updates them, because the editor moves them during typing.
fn marked_findings(draft: EditorDraft) -> Vec<Finding> {
    let lines = draft.finding_lines.get_untracked();
    draft.check_result.with(|result| {
        let findings = result.iter().flat_map(|it| &it.findings).zip(lines);
        let moved = findings.filter_map(|(it, line)| {
            Some(Finding {
                line: line? as u64,
                ..it.clone()
            })
        });
        moved.take(MAX_MARKED_FINDINGS).collect()
    })
}

/// Returns the finding on the caret's line, which screen readers announce when the caret gets there.
fn finding_at_caret(draft: EditorDraft) -> Option<String> {
    let line = Some(draft.cursor.get().0);
    let index = draft
        .finding_lines
        .with(|all| all.iter().position(|it| *it == line))?;
    draft.check_result.with(|result| {
        let finding = result.as_ref()?.findings.get(index)?;
        Some(format!(
            "{}: {}",
            check::severity_style(finding).2,
            finding.message
        ))
    })
}
