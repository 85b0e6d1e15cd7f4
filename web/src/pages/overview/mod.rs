//! The overview page: the health verdict first, then the metrics that support it.

mod configuration;
mod events;
mod first_steps;
mod license;
mod nodes;
mod search;
pub mod traffic;
mod verdict;

use crate::data::store::AppStore;
use crate::ui::control::TimeRangePicker;
use crate::ui::layout::PageHeader;
use leptos::prelude::*;

/// The dashboard's start page.
#[component]
pub fn OverviewPage(store: AppStore) -> impl IntoView {
    let actions = view! {
        <search::OverviewSearch store />
        <TimeRangePicker store />
    }
    .into_any();
    view! {
        <PageHeader store title="Overview" actions />
        <div class="overview">
            <first_steps::FirstSteps store />
            <div class="row row-verdict">
                <verdict::VerdictCell store />
                <verdict::AttentionCell store />
            </div>
            <div class="row row-thirds">
                <traffic::RequestsCell store />
                <traffic::ErrorsCell store />
                <traffic::LatencyCell store />
            </div>
            <div class="row row-rest">
                <nodes::NodesCell store />
                <div class="stack">
                    <configuration::ConfigurationCell store />
                    <license::LicenseCell store />
                </div>
                <events::EventsCell store />
            </div>
        </div>
    }
}
