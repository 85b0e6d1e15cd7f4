//! Offers the draft of a change that has failed, or was rejected or cancelled.

use krakend_api::{Change, PublicationStatus};
use leptos::prelude::*;

use super::draft::EditorDraft;
use crate::data::drafts::{self, SubmittedDraft};
use crate::data::resource;
use crate::data::store::AppStore;
use crate::pure::event::StatusMark;
use crate::pure::format;
use crate::ui::mark::MarkIcon;

pub fn notice(store: AppStore, draft: EditorDraft) -> AnyView {
    let name = StoredValue::new(draft.name());
    let Some(submitted) = SubmittedDraft::load(&name.read_value()) else {
        return ().into_any();
    };
    let path = format!("changes/{}?consistency=stale", submitted.change);
    let change = resource::polled::<Change>(store, move || store.fleet_path(&path));
    let failure = Memo::new(move |_| {
        let change = change.get().value?;
        match change.status {
            PublicationStatus::Failed | PublicationStatus::Cancelled => {
                return Some(format::capitalize(&change.description));
            }
            status if !status.is_pending() => SubmittedDraft::delete(&name.read_value()),
            _ => {}
        }
        None
    });
    let submitted = StoredValue::new(submitted);
    let resume = move |_| {
        let SubmittedDraft { draft, message, .. } = submitted.get_value();
        SubmittedDraft::delete(&draft.name());
        drafts::save_message(&draft.name(), &message);
        store.save_draft(draft);
        store.draft_revision.update(|revision| *revision += 1);
    };
    (move || {
        let description = failure.get()?;
        draft.text.track();
        // Another draft must not be overwritten.
        if draft.saved(store).is_some() {
            return None;
        }
        Some(view! {
            <p class="origin-notice" role="note" data-testid="failed-draft">
                <MarkIcon mark=StatusMark::Refused />
                <span>{description} ". " <button type="button" class="link" data-testid="resume-draft" on:click=resume>"Continue with its draft"</button></span>
            </p>
        })
    })
    .into_any()
}
