//! The root component. It shows the sign-in page or the current page, and runs the application's one-second timer.

use crate::data::browser;
use crate::data::failover;
use crate::data::navigation;
use crate::data::store::{AppStore, LoginState};
use crate::data::stream;
use crate::pages;
use crate::pages::login::LoginPage;
use crate::pages::overview::OverviewPage;
use crate::pure::route::{NavSection, PageLocation, PageRoute};
use crate::ui::keyboard;
use crate::ui::layout::AppLayout;
use leptos::prelude::*;
use std::time::Duration;

/// Mounts the dashboard in the document's body.
pub fn mount() {
    let is_failover = failover::restore_transferred_state();
    std::panic::set_hook(Box::new(|info| leptos::logging::error!("{info}")));
    if let Some(theme) = browser::storage_get("theme") {
        browser::set_theme(&theme);
    }
    leptos::mount::mount_to_body(move || view! { <App is_failover /> });
}

#[component]
fn App(is_failover: bool) -> impl IntoView {
    let store = AppStore::new();
    provide_context(store);
    store.check_session();
    if is_failover {
        crate::data::draft_transfer::receive_from_opener(store);
    }
    crate::data::drafts::listen(store);
    // Links name no fleet, so one that is opened in a new tab must find this tab's fleet as the default.
    let _pointer =
        window_event_listener_untyped("pointerdown", move |_| store.save_selected_fleet());
    navigation::listen(store);
    stream::close_while_hidden(store);
    keyboard::listen(store);
    let count = StoredValue::new(0u64);
    set_interval(
        move || {
            count.update_value(|c| *c += 1);
            store.tick(count.get_value());
        },
        Duration::from_secs(1),
    );
    let signed_in = Memo::new(move |_| match store.login.get() {
        LoginState::Unknown => None,
        LoginState::SignedOut => Some(false),
        LoginState::SignedIn(_) => Some(true),
    });
    move || match signed_in.get() {
        None => ().into_any(),
        Some(false) => view! { <LoginPage store /> }.into_any(),
        Some(true) => view! { <AppLayout store><PageRouter store /></AppLayout> }.into_any(),
    }
}

/// Renders the page that the URL's path selects. A change of the query string does not remount it.
#[component]
fn PageRouter(store: AppStore) -> impl IntoView {
    let page = Memo::new(move |_| store.location.with(|location| location.page.clone()));
    pages::teams::drop_unknown_team(store);
    Effect::new(move |_| {
        let name = store
            .location
            .with(PageLocation::section)
            .map(NavSection::name);
        if let Some(document) = web_sys::window().and_then(|w| w.document()) {
            let name = name.unwrap_or("Not found");
            document.set_title(&format!("{name}, KrakenD Cluster Manager"));
        }
    });
    // Ignore the selected version, incident or view of the draft, so that selecting another one does not remount the page either.
    let kind = Memo::new(move |_| match page.get() {
        PageRoute::Versions(_) => PageRoute::Versions(None),
        PageRoute::Incidents(_) => PageRoute::Incidents(None),
        PageRoute::EndpointForm => PageRoute::Editor,
        other => other,
    });
    // Another fleet gets a new page, so that no dialog, input or pending request carries over.
    let mounted = Memo::new(move |_| (kind.get(), store.fleet_name.get()));
    Effect::new(move |_| {
        mounted.track();
        browser::scroll_to_top("#sheet");
    });
    move || match mounted.get().0 {
        PageRoute::Overview => view! { <OverviewPage store /> }.into_any(),
        PageRoute::Nodes => view! { <pages::nodes::NodesPage store /> }.into_any(),
        PageRoute::Node(id) => view! { <pages::node::NodePage store id /> }.into_any(),
        PageRoute::Catalog => view! { <pages::endpoints::CatalogPage store /> }.into_any(),
        PageRoute::Endpoint => view! { <pages::endpoints::EndpointPage store /> }.into_any(),
        PageRoute::Traffic => view! { <pages::traffic::TrafficPage store /> }.into_any(),
        PageRoute::Versions(_) => view! { <pages::configuration::VersionsPage store /> }.into_any(),
        PageRoute::EndpointForm | PageRoute::Editor => {
            view! { <pages::configuration::EditorPage store /> }.into_any()
        }
        PageRoute::Drift => view! { <pages::configuration::DriftPage store /> }.into_any(),
        PageRoute::Changes => view! { <pages::changes::ChangesPage store /> }.into_any(),
        PageRoute::Review(id) => view! { <pages::changes::ReviewPage store id /> }.into_any(),
        PageRoute::Promotion => view! { <pages::promotion::PromotionPage store /> }.into_any(),
        PageRoute::Teams => view! { <pages::teams::TeamsPage store /> }.into_any(),
        PageRoute::Incidents(_) => view! { <pages::incidents::IncidentsPage store /> }.into_any(),
        PageRoute::Requests => view! { <pages::requests::RequestsPage store /> }.into_any(),
        PageRoute::Timeline => view! { <pages::incidents::TimelinePage store /> }.into_any(),
        PageRoute::Objectives => view! { <pages::incidents::ObjectivesPage store /> }.into_any(),
        PageRoute::Silences => view! { <pages::incidents::SilencesPage store /> }.into_any(),
        PageRoute::ApiKeys => view! { <pages::access::ApiKeysPage store /> }.into_any(),
        PageRoute::ApiKey(name) => view! { <pages::access::ApiKeyPage store name /> }.into_any(),
        PageRoute::Revocations => view! { <pages::access::RevocationsPage store /> }.into_any(),
        PageRoute::RateLimits => view! { <pages::access::RateLimitsPage store /> }.into_any(),
        PageRoute::Notifications => {
            view! { <pages::notifications::NotificationsPage store /> }.into_any()
        }
        PageRoute::Fleets => view! { <pages::fleets::FleetsPage store /> }.into_any(),
        PageRoute::Managers => view! { <pages::managers::ManagersPage store /> }.into_any(),
        PageRoute::Licence => view! { <pages::license::LicensePage store /> }.into_any(),
        PageRoute::Events => view! { <pages::events::EventsPage store /> }.into_any(),
        PageRoute::Tokens => view! { <pages::tokens::TokensPage store /> }.into_any(),
        PageRoute::ConfirmLogin(key) => {
            view! { <pages::confirm_login::ConfirmLoginPage store key /> }.into_any()
        }
        PageRoute::Unknown => view! { <pages::NotFoundPage store /> }.into_any(),
    }
}
