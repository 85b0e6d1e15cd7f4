//! The actions that add, remove and promote managers, and that transfer leadership.

use crate::data::api::{self, RequestError};
use crate::data::store::{AppStore, AsyncAction, ConfirmPrompt};
use crate::data::{browser, failover};
use crate::pure::{clock, format, requirement::Requirement, route};
use crate::ui::button::{ActionButton, DownloadLink, confirm, run_action};
use crate::ui::command::CopyableCommand;
use crate::ui::dialog::ModalDialog;
use crate::ui::icon::{IconName, IconView};
use gloo_net::http::Method;
use krakend_api::{LeadershipTransfer, Manager, ManagerInvitation, ManagerRole, Permission};
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::json;
use std::sync::Arc;

/// The header buttons that download a backup, transfer leadership and add a manager.
#[component]
pub fn GroupActions(store: AppStore) -> impl IntoView {
    let adding = RwSignal::new(false);
    let single_voter_reason = Signal::derive(move || {
        let voters = store
            .status
            .with(|s| s.value.as_ref().map_or(0, |s| s.voters));
        (voters < 2).then(|| "There is no other voter to take over.".to_owned())
    });
    let add = move || adding.set(true);
    view! {
        <DownloadLink store label="Download backup" needs={Requirement::everywhere(Permission::Administer)} href="/v1/snapshot" testid="snapshot" />
        <ActionButton store label="Transfer leadership" needs={Requirement::everywhere(Permission::Administer)} class="hide-phone" blocked=single_voter_reason testid="transfer" run=move || confirm_transfer(store, None) />
        <ActionButton store label="Add manager" needs={Requirement::everywhere(Permission::Administer)} class="primary add" testid="add-manager" run=add />
        <AddManagerDialog store open=adding />
    }
}

/// After confirmation, transfers leadership to the voter `to`, or by default to the voter with the longest log.
fn confirm_transfer(store: AppStore, to: Option<Manager>) {
    let leader = store
        .status
        .with_untracked(|s| s.value.as_ref().and_then(|s| s.leader_name.clone()))
        .unwrap_or_default();
    let target = to
        .as_ref()
        .map_or("the most up-to-date voter", |to| &to.name)
        .to_owned();
    let run: AsyncAction = Arc::new(move || {
        let body = match &to {
            Some(to) => json!({ "to": to.id }).to_string(),
            None => "{}".to_owned(),
        };
        Box::pin(async move {
            let response = api::write(Method::POST, "/v1/leadership", Some(&body), &[]).await?;
            let result: LeadershipTransfer = api::parse(&response)?;
            Ok(format!("{} is the leader.", result.leader_name))
        })
    });
    confirm(
        store,
        ConfirmPrompt {
            title: format!("Transfer leadership to {target}?"),
            consequences: vec![(
                "Writes pause briefly.".to_owned(),
                format!("Reads and nodes are not affected. {leader} stays a voter."),
            )],
            required_input: None,
            cancel_label: format!("Keep {leader}"),
            confirm_label: "Transfer leadership".to_owned(),
            dangerous: false,
            run,
        },
    );
}

fn confirm_remove(store: AppStore, manager: &Manager) {
    let name = manager.name.clone();
    let (voters, reachable) = store.status.with_untracked(|s| {
        s.value
            .as_ref()
            .map_or((0, 0), |s| (s.voters, s.reachable_voters))
    });
    let remaining = voters.saturating_sub(u32::from(manager.voter));
    let alive = reachable.saturating_sub(u32::from(
        manager.voter && manager.role != ManagerRole::Unreachable,
    ));
    let can_lose = alive.saturating_sub(remaining / 2 + 1);
    let bold = match can_lose {
        0 => "Afterwards no manager can fail:".to_owned(),
        n => format!("Afterwards {} can fail:", format::managers(n)),
    };
    let rest = match can_lose {
        0 => "if one does, changes are blocked until it is back. Nodes keep serving.",
        _ => "if more do, changes are blocked until one is back. Nodes keep serving.",
    };
    let path = format!("/v1/managers/{}", route::encode(&manager.id));
    let remove = api::removal_action(path, api::Consequences::Shown, format!("{name} removed."));
    let next_url = failover::url_after_removal(store, manager);
    let run: AsyncAction = Arc::new(move || {
        let removal = remove();
        let next_url = next_url.clone();
        Box::pin(async move {
            let message = removal.await?;
            if let Some(url) = next_url {
                failover::switch_to(store, &url);
            }
            Ok(message)
        })
    });
    confirm(
        store,
        ConfirmPrompt {
            title: format!("Remove {name} from the group?"),
            consequences: vec![
                (
                    String::new(),
                    format!(
                        "{remaining} {} remain.",
                        if remaining == 1 { "voter" } else { "voters" }
                    ),
                ),
                (bold, rest.to_owned()),
                (
                    String::new(),
                    format!(
                        "{name} cannot rejoin with its data. The backups that it has written stay on its machine only."
                    ),
                ),
            ],
            required_input: Some(name.clone()),
            cancel_label: format!("Keep {name}"),
            confirm_label: format!("Remove {name}"),
            dangerous: true,
            run,
        },
    );
}

/// The action menu of one manager. `opened` is the id of the manager whose menu is open. It lives outside the row, because every
/// metrics update re-renders the row.
#[component]
pub fn ManagerMenu(
    store: AppStore,
    manager: Manager,
    opened: RwSignal<Option<String>>,
) -> impl IntoView {
    let manager = StoredValue::new(manager);
    let open = Memo::new(move |_| {
        opened.with(|id| manager.with_value(|m| id.as_deref() == Some(m.id.as_str())))
    });
    let close = move || opened.set(None);
    let toggle = move |_| {
        let id = manager.with_value(|m| m.id.clone());
        opened.set((!open.get_untracked()).then_some(id));
    };
    let name = manager.with_value(|m| m.name.clone());
    let close_on_blur = move |e: web_sys::FocusEvent| {
        use wasm_bindgen::JsCast;
        let inside = e
            .related_target()
            .and_then(|t| t.dyn_into::<web_sys::Element>().ok())
            .is_some_and(|t| t.closest(".menu-host").ok().flatten().is_some());
        if !inside {
            close();
        }
    };
    let make_leader = move || {
        close();
        confirm_transfer(store, Some(manager.get_value()));
    };
    let promote = move || {
        close();
        let (id, name) = manager.with_value(|m| (m.id.clone(), m.name.clone()));
        let run: AsyncAction = Arc::new(move || {
            let (path, success_message) = (
                format!("/v1/managers/{}/promote", route::encode(&id)),
                format!("{name} is a voter."),
            );
            Box::pin(async move {
                api::write(Method::POST, &path, None, &[])
                    .await
                    .map(|_| success_message)
            })
        });
        run_action(store, &run);
    };
    let (voter, is_leader) = manager.with_value(|m| (m.voter, m.role == ManagerRole::Leader));
    let remove = move || {
        close();
        manager.with_value(|m| confirm_remove(store, m));
    };
    let copy = move |_| {
        close();
        manager.with_value(|m| browser::copy_to_clipboard(&m.id));
    };
    let test_name = name.clone();
    view! {
        <div class="menu-host" on:focusout=close_on_blur on:keydown=move |e: web_sys::KeyboardEvent| if e.key() == "Escape" { close() }>
            <button type="button" class="quiet-icon" aria-haspopup="menu" aria-expanded=move || open.get().to_string() aria-label=format!("Actions for {name}") data-testid=format!("menu-{test_name}") on:click=toggle>
                <IconView icon=IconName::More />
            </button>
            {move || open.get().then(|| view! {
                <div class="menu">
                    {(voter && !is_leader).then(|| view! { <ActionButton store label="Make leader" needs={Requirement::everywhere(Permission::Administer)} class="item" testid="menu-lead" run=make_leader /> })}
                    {(!voter).then(|| view! { <ActionButton store label="Make voter" needs={Requirement::everywhere(Permission::Administer)} class="item" testid="menu-promote" run=promote /> })}
                    <button type="button" class="button item" on:click=copy>"Copy id"</button>
                    <ActionButton store label="Remove\u{2026}" needs={Requirement::everywhere(Permission::Administer)} class="item danger" testid="menu-remove" run=remove />
                </div>
            })}
        </div>
    }
}

#[component]
fn AddManagerDialog(store: AppStore, open: RwSignal<bool>) -> impl IntoView {
    let created = RwSignal::new(None::<ManagerInvitation>);
    let error = RwSignal::new(None::<String>);
    let busy = RwSignal::new(false);
    Effect::new(move |_| {
        if !open.get() {
            created.set(None);
            error.set(None);
        }
    });
    let create = move |_| {
        busy.set(true);
        spawn_local(async move {
            let response = api::write(Method::POST, "/v1/managers", Some("{}"), &[]).await;
            busy.set(false);
            match response.and_then(|text| api::parse::<ManagerInvitation>(&text)) {
                Ok(invitation) => created.set(Some(invitation)),
                Err(failure) => error.set(Some(RequestError::message(&failure))),
            }
        });
    };
    let voters = move || {
        let current = store
            .status
            .with(|s| s.value.as_ref().map_or(0, |s| s.voters));
        let next = current + 1;
        let can_lose = next.saturating_sub(next / 2 + 1);
        format!(
            "With {next} voters, {} can fail.",
            format::managers(can_lose)
        )
    };
    view! {
        <ModalDialog open title="Add a manager" wide=true ignores_escape=Signal::derive(move || created.with(Option::is_some))>
            {move || match created.get() {
                None => view! {
                    <p>"It joins as a learner, copies the log, and becomes a voter once it has caught up. " <strong>{voters}</strong></p>
                    <p>"The token works once, within an hour. It gives access to the group\u{2019}s secret, so keep it safe."</p>
                    <p class="field-note" role="alert">{move || error.get()}</p>
                    <div class="dialog-foot">
                        <button type="button" class="button" on:click=move |_| open.set(false)>"Close"</button>
                        <button type="button" class="button primary" data-testid="create-invitation" prop:disabled=move || busy.get() on:click=create>"Create join token"</button>
                    </div>
                }.into_any(),
                Some(it) => {
                    let until = clock::parse(&it.expires_at).map(|at| store.zone().format_datetime(at, store.now_ms()));
                    view! {
                        <p>"Save it as " <code>"/etc/krakend/manager-join-token"</code> " (mode 0600) on the new machine. " <strong>"Copy it now, it won\u{2019}t be shown again."</strong> {until.map(|u| format!(" Expires {u}."))}</p>
                        <div data-testid="manager-token"><CopyableCommand text=it.token.clone() /></div>
                        <p>"Then add these lines to " <code>"/etc/krakend/cluster-manager.yml"</code> " and start krakend-cluster-manager:"</p>
                        <div data-testid="manager-settings"><CopyableCommand text=format!("advertise: <its name or address>\njoin: [{}]", it.join.join(", ")) /></div>
                        <div class="dialog-foot"><button type="button" class="button primary" on:click=move |_| open.set(false)>"Done"</button></div>
                    }.into_any()
                }
            }}
        </ModalDialog>
    }
}
