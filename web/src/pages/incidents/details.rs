//! The panel with one incident's details, remedies, acknowledgement and silence.

use super::{RemedyButtons, SILENCE_OPTIONS, label_tags};
use crate::data::store::{AppStore, RemoteData};
use crate::data::{api, resource};
use crate::pages::requests::CauseList;
use crate::pure::{clock, incident, rollout_view, route};
use crate::pure::{request_search::RequestScope, requirement::Requirement};
use crate::ui::button::{ActionButton, run_action};
use crate::ui::cell;
use crate::ui::icon::{IconName, IconView};
use crate::ui::mark::MarkIcon;
use gloo_net::http::Method;
use krakend_api::{
    BackendFailureReport, Incident, IncidentList, IncidentStatus, NewSilence, Permission,
};
use leptos::prelude::*;
use leptos::task::spawn_local;

const MAX_LISTED_MEMBERS: &str = "100";

#[component]
pub fn IncidentDetails(store: AppStore, id: u64) -> impl IntoView {
    let fetched = resource::polled::<Incident>(store, move || {
        format!("/v1/incidents/{id}?consistency=stale")
    });
    // The event stream has an open incident's newest values.
    Effect::new(move |_| {
        let streamed = store.status.with(|it| {
            it.value
                .as_ref()?
                .incidents
                .iter()
                .find(|it| it.id == Some(id))
                .cloned()
        });
        if let Some(streamed) = streamed {
            fetched.set(RemoteData::loaded(streamed));
        }
    });
    let incident = Memo::new(move |_| fetched.with(|it| it.value.clone()));
    let is_loaded = Memo::new(move |_| incident.with(Option::is_some));
    let title = move || {
        incident.with(|it| {
            it.as_ref()
                .map_or_else(|| format!("Incident {id}"), |it| it.title.clone())
        })
    };
    let content = move || match is_loaded.get() {
        true => content(store, id, fetched, incident),
        false => fetched.with(|it| cell::placeholder(it.failure.as_ref())),
    };
    view! {
        <aside class="cell details" aria-label="Details" data-testid="details">
            <div class="cell-head"><h2>{title}</h2> <span class="grow"></span> <a class="quiet-icon" aria-label="Close" href="/incidents"><IconView icon=IconName::Close /></a></div>
            {content}
        </aside>
    }
}

fn content(
    store: AppStore,
    id: u64,
    fetched: RwSignal<RemoteData<Incident>>,
    incident: Memo<Option<Incident>>,
) -> AnyView {
    let flag = move |read: fn(&Incident) -> bool| {
        Memo::new(move |_| incident.with(|it| it.as_ref().is_some_and(read)))
    };
    let is_open = flag(|it| it.status != IncidentStatus::Ended);
    let (is_acknowledged, is_silenced) = (
        flag(|it| it.acknowledged_by.is_some()),
        flag(|it| it.silenced_until.is_some()),
    );
    let change = move |method: Method, resource: &'static str, body: Option<String>| {
        spawn_local(async move {
            let response = api::write(
                method,
                &format!("/v1/incidents/{id}/{resource}"),
                body.as_deref(),
                &[],
            )
            .await;
            match response.and_then(|text| api::parse::<Incident>(&text)) {
                Ok(changed) => drop(fetched.try_set(RemoteData::loaded(changed))),
                Err(failure) => store.show_toast(failure.message(), true),
            }
        });
    };
    let acknowledge_label = Signal::derive(move || {
        if is_acknowledged.get() {
            "Unacknowledge"
        } else {
            "Acknowledge"
        }
        .to_owned()
    });
    let toggle_acknowledgement = move || {
        change(
            if is_acknowledged.get_untracked() {
                Method::DELETE
            } else {
                Method::PUT
            },
            "acknowledgement",
            None,
        )
    };
    let needs = move || {
        let shown = incident.read_untracked();
        let team = shown.as_ref().and_then(|shown| shown.labels.get("team"));
        let fleet = shown.as_ref().and_then(|shown| shown.fleet.as_deref());
        Requirement::for_owner(Permission::Respond, team.map(String::as_str)).in_fleet(fleet)
    };
    let cause_labels = Memo::new(move |_| {
        let shown = incident.read();
        let shown = shown.as_ref()?;
        let mut labels = shown.cause_labels()?;
        // A team's member silences the cause only for that team.
        let for_everybody = Requirement::from(Permission::Respond).in_fleet(shown.fleet.as_deref());
        if store.missing_permission_reason(&for_everybody).is_some() {
            labels.insert("team".to_owned(), shown.labels.get("team")?.clone());
        }
        Some(labels)
    });
    let cause = Memo::new(move |_| {
        incident.with(|shown| Some(shown.as_ref()?.cause.as_ref()?.summary.clone()))
    });
    let labels = Memo::new(move |_| incident.with(|shown| Some(shown.as_ref()?.labels.clone())));
    let group = Memo::new(move |_| {
        incident.with(|shown| {
            shown
                .as_ref()?
                .group
                .as_ref()
                .filter(|group| group.size > 1)
                .map(|group| group.id)
        })
    });
    let end_silence = move || {
        spawn_local(async move {
            let path = format!("/v1/incidents/{id}/silence");
            let response = api::write(Method::DELETE, &path, None, &[]).await;
            match response.and_then(|text| api::parse::<Incident>(&text)) {
                Ok(changed) => {
                    let wider = changed.silence;
                    fetched.try_set(RemoteData::loaded(changed));
                    match wider {
                        Some(silence) => super::silences::confirm_end(store, silence).await,
                        None => store.show_toast("The silence has ended.".to_owned(), false),
                    }
                }
                Err(failure) => store.show_toast(failure.message(), true),
            }
        });
    };
    let silence_buttons = SILENCE_OPTIONS.map(|(seconds, label)| {
        let run = move || match cause_labels.get_untracked() {
            Some(labels) => {
                let silence = NewSilence {
                    labels,
                    duration_s: seconds,
                    ..NewSilence::default()
                };
                let body = serde_json::json!(silence).to_string();
                run_action(
                    store,
                    &api::write_action(
                        Method::POST,
                        "/v1/silences".to_owned(),
                        Some(body),
                        format!("This cause is silenced for {label}."),
                    ),
                );
            }
            None => change(
                Method::PUT,
                "silence",
                Some(format!(r#"{{"duration_s": {seconds}}}"#)),
            ),
        };
        view! { <ActionButton store label needs={needs()} class="small" testid="silence" run /> }
    });
    let text = move |read: fn(&Incident) -> String| {
        Memo::new(move |_| incident.with(|it| it.as_ref().map(read)))
    };
    let version = Memo::new(move |_| {
        incident.with(|it| {
            it.as_ref()
                .and_then(|it| Some((it.version?, it.fleet.clone()?)))
        })
    });
    let scope =
        Memo::new(move |_| incident.with(|it| it.as_ref().and_then(RequestScope::from_incident)));
    view! {
        <p class="text">{text(|it| rollout_view::as_sentence(&it.description))}</p>
        <div class="actions">
            <RemedyButtons store incident />
            {move || is_open.get().then(|| view! {
                <ActionButton store label=acknowledge_label needs={needs()} class="small" testid="acknowledge" run=toggle_acknowledgement />
            })}
            {move || incident.with(|incident| incident.as_ref()?.runbook_url.clone()).map(|url| view! {
                <a class="button small" href=url target="_blank" data-testid="runbook">"Runbook"</a>
            })}
        </div>
        {move || cause.get().map(|summary| view! { <h3>"Cause"</h3> <p class="text" data-testid="cause">{summary}</p> })}
        {move || scope.get().map(|scope| causes(store, incident, scope, is_open))}
        <dl class="pairs">
            <div><dt>"Subject"</dt><dd><a href=text(incident::subject_url) data-testid="open-subject">{text(|it| it.subject.name.clone())}</a></dd></div>
            {move || version.get().map(|(number, fleet)| view! {
                <div><dt>"Began with"</dt><dd><a href=route::with_fleet(&format!("/configuration/{number}"), &fleet)>{format!("v{number}")}</a></dd></div>
            })}
            {move || incident.with(|it| it.as_ref().map(|it| facts(store, it)))}
        </dl>
        {move || labels.get().map(|labels| label_tags(&labels))}
        <h3>"Silence"</h3>
        <p class="text">{move || if cause_labels.with(Option::is_some) { "No notifications about this cause, for" } else { "No notifications, even if the problem returns, for" }}</p>
        <div class="actions">
            {silence_buttons}
            {move || is_silenced.get().then(|| view! {
                <ActionButton store label="End the silence" needs={needs()} class="small" testid="unsilence" run=end_silence />
            })}
        </div>
        {move || group.get().map(|group| members(store, group))}
    }
    .into_any()
}

fn members(store: AppStore, group: u64) -> AnyView {
    let url = route::build_url(
        "/v1/incidents",
        &[
            ("group", &group.to_string()),
            ("limit", MAX_LISTED_MEMBERS),
            ("consistency", "stale"),
        ],
    );
    let list = resource::polled::<IncidentList>(store, move || url.clone());
    let members = move || {
        list.with(|list| {
            list.value
                .iter()
                .flat_map(|list| list.incidents.iter().rev().cloned())
                .collect::<Vec<_>>()
        })
    };
    view! {
        <h3>"Incidents with this cause"</h3>
        <ul class="rows group-members" data-testid="group-members">
            <For each=members key={|member| (member.id, member.title.clone(), member.status as u8)} let(member)>
                <li><MarkIcon mark=incident::mark(&member) /> <a href=incident::page_url(&member)>{member.title.clone()}</a></li>
            </For>
        </ul>
    }
    .into_any()
}

/// Nodes count failures only for a short time, so an old incident has just its stored cause.
fn causes(
    store: AppStore,
    incident: Memo<Option<Incident>>,
    scope: RequestScope,
    is_open: Memo<bool>,
) -> AnyView {
    let fleet = incident
        .with_untracked(|it| it.as_ref().and_then(|it| it.fleet.clone()))
        .unwrap_or_default();
    let [search_url, page_url] =
        ["/v1/failures", "/requests"].map(|path| scope.url(path, &[("fleet", &fleet)]));
    let failures = resource::polled::<BackendFailureReport>(store, move || search_url.clone());
    let has_failures = Memo::new(move |_| {
        failures.with(|remote| {
            remote
                .value
                .as_ref()
                .is_some_and(|report| !report.failures.is_empty() || !report.rejections.is_empty())
        })
    });
    view! {
        {move || (is_open.get() || has_failures.get()).then(|| view! { <h3>"Failures"</h3> <CauseList store failures /> })}
        <p class="text"><a href=page_url data-testid="open-requests">"Show the failed requests"</a></p>
    }
    .into_any()
}

fn facts(store: AppStore, it: &Incident) -> AnyView {
    let time = |text: &String| {
        clock::parse(text).map(|at| store.zone().format_datetime(at, store.now_ms()))
    };
    let by = |name: &Option<String>, word: &str, at: &Option<String>| {
        Some(format!(
            "by {} {word} {}",
            name.as_ref()?,
            time(at.as_ref()?)?
        ))
    };
    let rows = [
        (
            "Status",
            Some(format!(
                "{}, {}",
                incident::severity_label(it.severity),
                incident::status_label(it)
            )),
        ),
        ("Began", time(&it.started_at)),
        ("Ended", it.ended_at.as_ref().and_then(time)),
        ("Now", it.current.map(incident::value_text)),
        ("Worst", it.worst.map(incident::value_text)),
        (
            "Acknowledged",
            by(&it.acknowledged_by, "at", &it.acknowledged_at),
        ),
        ("Silenced", by(&it.silenced_by, "until", &it.silenced_until)),
        ("Kind", Some(it.kind.clone())),
    ];
    let rows = rows.into_iter().filter_map(|(label, text)| {
        text.map(|text| view! { <div><dt>{label}</dt><dd>{text}</dd></div> })
    });
    rows.collect_view().into_any()
}
