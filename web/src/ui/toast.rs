//! Toasts, which briefly show the result of an action.

use super::icon::{IconName, IconView};
use super::mark::MarkIcon;
use crate::data::store::AppStore;
use crate::pure::event::StatusMark;
use leptos::prelude::*;
use std::time::Duration;

/// Shows the current toast. A success disappears automatically, and an error stays until it is dismissed.
#[component]
pub fn Toasts(store: AppStore) -> impl IntoView {
    Effect::new(move |_| {
        let displayed = store.toast.get();
        if displayed.as_ref().is_some_and(|t| !t.failed) {
            set_timeout(
                move || {
                    if store.toast.with_untracked(|current| *current == displayed) {
                        store.toast.set(None);
                    }
                },
                Duration::from_secs(6),
            );
        }
    });
    view! {
        <div class="toasts" aria-live="polite" data-testid="toast">
            {move || store.toast.get().map(|toast| {
                let mark = if toast.failed { StatusMark::Refused } else { StatusMark::Applied };
                view! {
                    <div class="toast">
                        <MarkIcon mark />
                        <p>{toast.text}</p>
                        <button type="button" class="quiet-icon" aria-label="Close" on:click=move |_| store.toast.set(None)>
                            <IconView icon=IconName::Close />
                        </button>
                    </div>
                }
            })}
        </div>
    }
}
