//! What a new node needs: a join token, and one line.

use crate::data::api::{self, Failure};
use crate::data::store::Store;
use crate::pure::{clock, nodes};
use crate::ui::command::Command;
use crate::ui::control::Segments;
use crate::ui::dialog::Dialog;
use gloo_net::http::Method;
use krakend_api::{NewJoinToken, Role};
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::json;

const USES: [(u32, &str); 3] = [(1, "1 node"), (10, "10 nodes"), (100, "100 nodes")];
const TTL_S: u64 = 86_400;

/// Makes a join token and shows where it goes. The token is shown this once.
#[component]
pub fn AddNode(store: Store, open: RwSignal<bool>) -> impl IntoView {
    let uses = RwSignal::new(1u32);
    let made = RwSignal::new(None::<NewJoinToken>);
    let wrong = RwSignal::new(None::<String>);
    let busy = RwSignal::new(false);
    Effect::new(move |_| {
        if !open.get() {
            made.set(None);
            wrong.set(None);
        }
    });
    let create = move |_| {
        busy.set(true);
        let body = json!({
            "fleet": store.fleet_name.get_untracked(),
            "ttl_s": TTL_S,
            "max_uses": uses.get_untracked(),
        })
        .to_string();
        spawn_local(async move {
            let answer = api::write(Method::POST, "/v1/join-tokens", Some(&body), &[]).await;
            busy.set(false);
            match answer.and_then(|text| api::parse::<NewJoinToken>(&text)) {
                Ok(token) => made.set(Some(token)),
                Err(failure) => wrong.set(Some(Failure::text(&failure))),
            }
        });
    };
    let ask = move || {
        let why = store.hindrance(Role::Admin);
        let blocked = why.is_some();
        view! {
            <p>"A node joins with a join token and uses one seat of the licence. The token expires after 24 hours."</p>
            <Segments label="Valid for" choices=USES.to_vec() chosen=uses choose=move |n| uses.set(n) />
            <p class="field-note" role="alert">{move || wrong.get()} {why}</p>
            <div class="dialog-foot">
                <button type="button" class="button" on:click=move |_| open.set(false)>"Close"</button>
                <button type="button" class="button primary" data-testid="create-join-token" prop:disabled=move || busy.get() || blocked on:click=create>"Create join token"</button>
            </div>
        }
    };
    let show = move |token: NewJoinToken| {
        let until =
            clock::parse(&token.expires_at).map(|at| store.zone().moment(at, store.now_ms()));
        view! {
            <p>"Save it as " <code>"/etc/krakend/join-token"</code> " (mode 0600) on the node. " <strong>"Copy it now, it won\u{2019}t be shown again."</strong> {until.map(|u| format!(" Expires {u}."))}</p>
            <div data-testid="join-token"><Command text=token.token.clone() /></div>
            <p>"Then set the address of one manager and restart the node:"</p>
            <Command text=store.managers.with(|m| nodes::join_command(m.value.as_deref())) />
            <div class="dialog-foot"><button type="button" class="button primary" on:click=move |_| open.set(false)>"Done"</button></div>
        }
    };
    view! {
        <Dialog open title="Add a node" wide=true>
            {move || match made.get() {
                None => ask().into_any(),
                Some(token) => show(token).into_any(),
            }}
        </Dialog>
    }
}
