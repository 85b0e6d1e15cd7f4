//! The pages of the dashboard.

pub mod access;
pub mod changes;
pub mod configuration;
pub mod confirm_login;
pub mod endpoints;
pub mod events;
pub mod fleets;
pub mod incidents;
pub mod license;
pub mod login;
pub mod managers;
pub mod node;
pub mod nodes;
pub mod notifications;
pub mod overview;
pub mod promotion;
pub mod requests;
pub mod teams;
pub mod tokens;
pub mod traffic;
mod traffic_widgets;

use crate::data::store::AppStore;
use crate::ui::layout::PageHeader;
use leptos::prelude::*;

/// The page for a URL that matches no route.
#[component]
pub fn NotFoundPage(store: AppStore) -> impl IntoView {
    view! {
        <PageHeader store title="Not found" />
        <div class="cell">
            <p class="text">"This page does not exist. " <a href="/">"Go to the overview"</a></p>
        </div>
    }
}
