//! The dialog that provides the join token and the setup command for a new node.

use crate::data::api::{self, RequestError};
use crate::data::browser;
use crate::data::store::AppStore;
use crate::pure::{clock, nodes};
use crate::ui::command::CopyableCommand;
use crate::ui::control::SegmentedControl;
use crate::ui::dialog::ModalDialog;
use gloo_net::http::Method;
use krakend_api::{NewJoinToken, Permission};
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::json;

const MAX_USES_OPTIONS: [(u32, &str); 3] = [(1, "1 node"), (10, "10 nodes"), (100, "100 nodes")];
const TOKEN_TTL_S: u64 = 86_400;

fn seat_warning(store: AppStore, nodes: u32) -> Option<AnyView> {
    let license = store.license.read();
    let license = license.value.as_ref()?;
    let free = license.max_nodes.saturating_sub(license.seats_used);
    (nodes > free).then(|| view! {
        <p data-testid="seat-warning"><strong>{format!("{free} of {} seats are free.", license.max_nodes)}</strong> " A node without a seat waits for one. " <a href="/licence">"See the licence"</a></p>
    }.into_any())
}

/// Creates a join token and explains where to save it. The token is shown only once.
#[component]
pub fn AddNodeDialog(store: AppStore, open: RwSignal<bool>) -> impl IntoView {
    let uses = RwSignal::new(1u32);
    let created = RwSignal::new(None::<NewJoinToken>);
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
        let body = json!({
            "fleet": store.fleet_name.get_untracked(),
            "ttl_s": TOKEN_TTL_S,
            "max_uses": uses.get_untracked(),
        })
        .to_string();
        spawn_local(async move {
            let response = api::write(Method::POST, "/v1/join-tokens", Some(&body), &[]).await;
            busy.set(false);
            match response.and_then(|text| api::parse::<NewJoinToken>(&text)) {
                Ok(token) => {
                    created.set(Some(token));
                    request_animation_frame(|| browser::focus("[data-testid=join-token] button"));
                }
                Err(failure) => error.set(Some(RequestError::message(&failure))),
            }
        });
    };
    let form = move || {
        let reason = store.write_blocked_reason(&Permission::Administer.into());
        let blocked = reason.is_some();
        view! {
            <p>"A node joins with a join token and uses one seat of the licence. The token expires after 24 hours."</p>
            {move || seat_warning(store, uses.get())}
            <SegmentedControl label="Valid for" choices=MAX_USES_OPTIONS.to_vec() chosen=uses choose=move |n| uses.set(n) />
            <p class="field-note" role="alert">{move || error.get()} {reason}</p>
            <div class="dialog-foot">
                <button type="button" class="button" on:click=move |_| open.set(false)>"Close"</button>
                <button type="button" class="button primary" data-testid="create-join-token" prop:disabled=move || busy.get() || blocked on:click=create>"Create join token"</button>
            </div>
        }
    };
    let instructions = move |token: NewJoinToken| {
        let until = clock::parse(&token.expires_at)
            .map(|at| store.zone().format_datetime(at, store.now_ms()));
        view! {
            <p>"Install the package krakend-node on the machine, and save this token there as " <code>"join-token"</code> ". " <strong>"Copy it now, it won\u{2019}t be shown again."</strong> {until.map(|u| format!(" Expires {u}."))}</p>
            <div data-testid="join-token"><CopyableCommand text=token.token.clone() /></div>
            <p>"Then run these commands in that directory. If the node runs already, restart it afterwards."</p>
            <CopyableCommand text=store.managers.with(|managers| nodes::join_commands(managers.value.as_deref())) />
            <p class="note"><a href="/docs/guides/add-node" target="_blank">"Other ways to add a node"</a></p>
            <div class="dialog-foot"><button type="button" class="button primary" on:click=move |_| open.set(false)>"Done"</button></div>
        }
    };
    view! {
        <ModalDialog open title="Add a node" wide=true ignores_escape=Signal::derive(move || created.with(Option::is_some))>
            {move || match created.get() {
                None => form().into_any(),
                Some(token) => instructions(token).into_any(),
            }}
        </ModalDialog>
    }
}
