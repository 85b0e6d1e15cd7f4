//! The page of owners against fleets: which commit serves where, what waits, and what can be promoted.

mod promote;
mod settings;

use super::changes::review_url;
use super::fleets::tabs;
use crate::data::store::AppStore;
use crate::data::{navigation, resource};
use crate::pure::{clock, format, promotion, team};
use crate::ui::cell;
use crate::ui::control::SearchField;
use crate::ui::layout::PageHeader;
use krakend_api::{
    Change, OwnerSources, PromotionReadiness, ServingSource, SourceFleet, SourceOverview,
};
use leptos::prelude::*;

#[component]
pub fn PromotionPage(store: AppStore) -> impl IntoView {
    let remote =
        resource::polled::<SourceOverview>(store, || "/v1/sources?consistency=stale".to_owned());
    let fleets = Memo::new(move |_| {
        remote.with(|remote| {
            remote
                .value
                .as_ref()
                .map(|overview| overview.fleets.clone())
                .unwrap_or_default()
        })
    });
    let filter = Memo::new(move |_| store.query_param("q"));
    let owners = Memo::new(move |_| {
        let filter = filter.get().to_lowercase();
        remote.with(|remote| {
            let all = remote.value.iter().flat_map(|overview| &overview.owners);
            Vec::from_iter(
                all.filter(|owner| owner_name(owner).contains(filter.trim()))
                    .cloned(),
            )
        })
    });
    let dialogs = settings::SettingsDialogs::new(store, fleets);
    let headings = move || {
        Vec::from_iter(
            fleets
                .get()
                .into_iter()
                .map(|fleet| heading(dialogs, &fleet)),
        )
    };
    let rows = move || {
        let fleets = fleets.get();
        Vec::from_iter(owners.get().iter().map(|owner| row(store, owner, &fleets)))
    };
    let footer = move || {
        remote.with(|remote| match &remote.value {
            None => cell::placeholder(remote.failure.as_ref()),
            Some(_) if owners.with(Vec::is_empty) => {
                view! { <p class="calm">"Nothing to show. A fleet appears here with its first version."</p> }.into_any()
            }
            Some(_) => ().into_any(),
        })
    };
    let change = move |text: String| navigation::update_query(store, &[("q", &text)]);
    view! {
        <PageHeader store title="Fleets" middle=tabs(1) />
        <div class="toolbar">
            <SearchField placeholder="Filter by team" text=filter change />
        </div>
        <div class="sources" tabindex="0" role="region" aria-label="Sources by owner and fleet">
            <table class="table" data-testid="sources">
                <thead><tr><th scope="col">"Owner"</th>{headings}</tr></thead>
                <tbody>{rows}</tbody>
            </table>
        </div>
        <div class="cell more-rows">{footer}</div>
        {dialogs.view()}
    }
}

fn owner_name(owner: &OwnerSources) -> &str {
    owner.team.as_deref().unwrap_or("platform")
}

fn heading(dialogs: settings::SettingsDialogs, fleet: &SourceFleet) -> AnyView {
    view! {
        <th scope="col" data-name=fleet.name.clone()>
            <strong>{fleet.name.clone()}</strong>
            <p>{promotion::describe_rule(fleet.rule.as_ref())}</p>
            <p>{dialogs.buttons(fleet)}</p>
        </th>
    }
    .into_any()
}

fn row(store: AppStore, owner: &OwnerSources, fleets: &[SourceFleet]) -> AnyView {
    let cells = fleets.iter().map(|fleet| {
        view! { <td data-name=fleet.name.clone()>{status(store, owner, &fleet.name, fleets)}</td> }.into_any()
    });
    let name = owner_name(owner).to_owned();
    view! { <tr data-name=name.clone()><td><strong>{name.clone()}</strong></td>{Vec::from_iter(cells)}</tr> }.into_any()
}

fn status(store: AppStore, owner: &OwnerSources, fleet: &str, fleets: &[SourceFleet]) -> AnyView {
    let Some(status) = owner.fleets.get(fleet) else {
        return view! { <p class="calm">"no such team"</p> }.into_any();
    };
    let serving = match &status.serving {
        Some(serving) => serving_line(store, fleet, serving),
        None => view! { <p class="calm">"no source recorded"</p> }.into_any(),
    };
    let obstacle = status.promotion.as_ref().and_then(|promotion| {
        let class = match promotion.readiness {
            PromotionReadiness::UpToDate | PromotionReadiness::Ready => return None,
            PromotionReadiness::TooSoon => "tag",
            PromotionReadiness::Refused => "tag warn",
        };
        let offered = owner.fleets.get(&promotion.from)?.serving.as_ref()?.label();
        Some(view! { <p>"next " <code>{offered}</code> <span class=class>{promotion.description.clone()}</span></p> })
    });
    let origins = promotion::origins(owner, fleet, fleets).into_iter();
    let buttons = origins.map(|from| promote::button(store, owner.team.clone(), from, fleet));
    view! { {serving} {status.pending.as_ref().map(pending_line)} {obstacle} <p>{Vec::from_iter(buttons)}</p> }.into_any()
}

fn serving_line(store: AppStore, fleet: &str, serving: &ServingSource) -> AnyView {
    let since_ms = clock::parse(&serving.since).unwrap_or_default();
    let age = move || {
        format!(
            "for {}",
            format::duration((store.now_ms() - since_ms).max(0))
        )
    };
    let class = if serving.verification.judged {
        "tag ok"
    } else {
        "tag"
    };
    let rollback = serving.rolled_back_in.as_ref();
    view! {
        <p>
            <a href=review_url(fleet, &serving.change)><code>{serving.label()}</code></a>
            <span class=class>{serving.verification.describe()}</span>
            {rollback.map(|origin| view! { <span class="tag bad">{format!("rolled back in {origin}")}</span> })}
            {Vec::from_iter(serving.outdated_variables.iter().map(|name| view! { <span class="tag warn">{format!("old {name}")}</span> }))}
            <span class="calm">{age}</span>
        </p>
    }
    .into_any()
}

fn pending_line(change: &Change) -> AnyView {
    let (label, class) = team::status_tag(change.status);
    let name = match &change.commit {
        Some(commit) => format!("{commit:.8}"),
        None => format!("change {}", change.id),
    };
    view! { <p><a href=review_url(&change.fleet, &change.id)><code>{name}</code></a> <span class=class>{label}</span></p> }.into_any()
}
