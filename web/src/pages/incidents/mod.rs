//! The incidents page: the open and past incidents of the fleet and the managers, with the details of one beside them.

mod details;
mod objective_form;
mod objectives;
mod remedies;
mod silences;
mod timeline;

pub use objectives::ObjectivesPage;
pub use remedies::RemedyButtons;
pub use silences::SilencesPage;
pub use timeline::TimelinePage;

use std::collections::BTreeMap;

use crate::data::resource;
use crate::data::store::AppStore;
use crate::pages::teams::{fleet_teams, selected_team, team_filter};
use crate::pure::route::{self, PageRoute};
use crate::pure::{clock, incident, objective};
use crate::ui::cell;
use crate::ui::layout::{HeaderTabs, PageHeader};
use crate::ui::mark::MarkIcon;
use krakend_api::{Incident, IncidentList, IncidentStatus, Severity};
use leptos::prelude::*;

const PAGE_SIZE: usize = 100;
/// The most that the API returns at once.
const MAX_ENDED: usize = 1_000;

const SILENCE_OPTIONS: [(u64, &str); 3] = [
    (3_600, "1 hour"),
    (8 * 3_600, "8 hours"),
    (7 * 86_400, "7 days"),
];

fn label_tags(labels: &BTreeMap<String, String>) -> AnyView {
    let tags = objective::label_texts(labels)
        .into_iter()
        .map(|text| view! { <span class="tag">{text}</span> });
    view! { <span class="label-tags">{tags.collect_view()}</span> }.into_any()
}

pub(super) fn tabs(current: usize) -> AnyView {
    let tabs = vec![
        ("/incidents".to_owned(), "List", None),
        ("/timeline".to_owned(), "Timeline", None),
        ("/requests".to_owned(), "Requests", None),
        ("/objectives".to_owned(), "Objectives", None),
        ("/silences".to_owned(), "Silences", None),
    ];
    view! { <HeaderTabs tabs current /> }.into_any()
}

/// The page that lists incidents, with one row for each cause. The open ones come from the event stream.
#[component]
pub fn IncidentsPage(store: AppStore) -> impl IntoView {
    let selected = Memo::new(move |_| match store.location.with(|it| it.page.clone()) {
        PageRoute::Incidents(id) => id,
        _ => None,
    });
    let team = selected_team(store);
    let open = Memo::new(move |_| {
        let fleet = store.fleet_name.get();
        let team = team.get();
        store.status.with(|status| {
            let all = status.value.iter().flat_map(|it| &it.incidents);
            all.filter(|it| incident::concerns(it, &fleet))
                .filter(|incident| team.is_empty() || incident.labels.get("team") == Some(&team))
                .cloned()
                .collect::<Vec<_>>()
        })
    });
    // An incident that ends emits no event, so fetch the ended ones when the number of open ones changes.
    let open_count = Memo::new(move |_| open.with(Vec::len));
    Effect::watch(
        move || open_count.get(),
        move |_, _, _| store.refresh_soon(),
        false,
    );
    let limit = RwSignal::new(PAGE_SIZE);
    let ended = resource::polled::<IncidentList>(store, move || {
        let (fleet, limit) = (store.fleet_name.get(), limit.get().to_string());
        route::build_url(
            "/v1/incidents",
            &[
                ("open", "false"),
                ("fleet", &fleet),
                ("team", &team.get()),
                ("limit", &limit),
                ("consistency", "stale"),
            ],
        )
    });
    let all = Memo::new(move |_| {
        let mut all = open.get();
        ended.with(|ended| {
            let ended = ended.value.iter().flat_map(|it| &it.incidents);
            let ended: Vec<_> = ended
                .filter(|it| all.iter().all(|open| open.id != it.id))
                .cloned()
                .collect();
            all.extend(ended);
        });
        all
    });
    let selected_row = Memo::new(move |_| {
        let id = selected.get()?;
        all.with(|all| {
            all.iter()
                .find(|incident| incident.id == Some(id))
                .map(row_key)
        })
    });
    let leads = Memo::new(move |_| {
        all.with(|all| {
            let leads = Incident::one_of_each_group(&all.iter().collect::<Vec<_>>());
            leads.into_iter().cloned().collect::<Vec<_>>()
        })
    });
    let keys = move || leads.with(|leads| leads.iter().map(row_key).collect::<Vec<_>>());
    let footer = move || {
        ended.with(|ended| match &ended.value {
            None => cell::placeholder(ended.failure.as_ref()),
            Some(list) if list.next_cursor.is_some() && limit.get() < MAX_ENDED => {
                view! { <button type="button" class="link" on:click=move |_| limit.update(|it| *it += PAGE_SIZE)>"Load older"</button> }.into_any()
            }
            Some(_) if all.with(Vec::is_empty) => view! {
                <p class="calm">"No incidents so far. " <a href="/notifications">"Set up notifications"</a> " to learn of the first one."</p>
            }
            .into_any(),
            Some(_) => ().into_any(),
        })
    };
    view! {
        <PageHeader store title="Incidents" middle=tabs(0) actions=team_filter(store, fleet_teams(store)) />
        <div class="events-page incidents-page" class:with-details=move || selected.get().is_some()>
            <div class="events-list">
                <table class="table events-table" data-testid="incidents">
                    <thead><tr>
                        <th class="c-time" scope="col">"Began"</th>
                        <th scope="col">"Incident"</th>
                        <th class="c-kind" scope="col">"Severity"</th>
                        <th class="c-kind" scope="col">"Status"</th>
                        <th class="number c-index" scope="col">"Duration"</th>
                    </tr></thead>
                    <tbody><For each=keys key=Clone::clone let(key)>{row(store, leads, key, selected_row)}</For></tbody>
                </table>
                <div class="cell more-rows">{footer}</div>
            </div>
            {move || selected.get().map(|id| view! { <details::IncidentDetails store id /> })}
        </div>
    }
}

/// Keeps the team's filter while the details are shown beside the list.
fn details_url(store: AppStore, incident: &Incident) -> String {
    let url = incident::page_url(incident);
    let team = store
        .location
        .with(|location| location.get("team").map(route::encode));
    match team {
        Some(team) if url.contains('?') => format!("{url}&team={team}"),
        _ => url,
    }
}

fn row_key(incident: &Incident) -> String {
    if let Some(group) = &incident.group {
        return format!("group {}", group.id);
    }
    format!(
        "{:?} {} {}",
        incident.id, incident.kind, incident.subject.name
    )
}

/// A row's elements stay while its values change, so that its link keeps the focus.
fn row(
    store: AppStore,
    all: Memo<Vec<Incident>>,
    key: String,
    selected_row: Memo<Option<String>>,
) -> impl IntoView {
    let own_key = Some(key.clone());
    let current =
        Memo::new(move |_| all.with(|all| all.iter().find(|it| row_key(it) == key).cloned()));
    let text = move |read: fn(AppStore, &Incident) -> String| {
        move || current.with(|it| it.as_ref().map(|it| read(store, it)))
    };
    let is_active_at = move |severity| {
        current.with(|it| {
            it.as_ref()
                .is_some_and(|it| it.status == IncidentStatus::Active && it.severity == severity)
        })
    };
    let is_selected = move || selected_row.get() == own_key;
    let size = move || {
        let size = current.with(|lead| Some(lead.as_ref()?.group.as_ref()?.size));
        size.filter(|size| *size > 1)
            .map(|size| view! { <span class="tag hide-phone">{size} " incidents"</span> })
    };
    let mark = Memo::new(move |_| current.with(|it| it.as_ref().map(incident::mark)));
    view! {
        <tr class:selected=is_selected class:trouble=move || is_active_at(Severity::Critical) class:attention=move || is_active_at(Severity::Warning) data-testid="incident-row">
            <td class="c-time"><time title=text(|_, it| clock::parse(&it.started_at).map(clock::format_utc).unwrap_or_default())>
                {text(|store, it| clock::parse(&it.started_at).map(|at| store.zone().format_datetime(at, store.now_ms())).unwrap_or_default())}
            </time></td>
            <td class="wide">
                {move || mark.get().map(|mark| view! { <MarkIcon mark /> })}
                <a class="row-link" href=text(details_url)>{text(|_, lead| lead.headline().to_owned())}</a>
                {size}
            </td>
            <td class="c-kind">{text(|_, it| incident::severity_label(it.severity).to_owned())}</td>
            <td class="c-kind">{text(|_, it| incident::status_label(it).to_owned())}</td>
            <td class="number c-index">{text(|store, it| incident::duration_text(it, store.clock_ms.get()))}</td>
        </tr>
    }
}
