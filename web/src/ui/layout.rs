//! The layout around every page: sidebar, header and main area.

use super::button::confirm_in_fleet;
use super::chart::HatchPattern;
use super::dialog::ConfirmDialog;
use super::icon::{IconName, IconView, Logo};
use super::keyboard::ShortcutsDialog;
use super::mark::MarkIcon;
use super::status_line::StatusLine;
use super::toast::Toasts;
use crate::data::browser;
use crate::data::navigation;
use crate::data::store::{AppStore, ConfirmPrompt, EventStreamState, LoginState};
use crate::pure::event::StatusMark;
use crate::pure::route::{NavSection, PageLocation};
use crate::pure::{format, incident, nodes};
use krakend_api::{LicenseState, Manager, ManagerRole, NodeState, ScopedGrant};
use leptos::prelude::*;
use std::sync::Arc;

const PHONE_TABS: [NavSection; 4] = [
    NavSection::Overview,
    NavSection::Nodes,
    NavSection::Traffic,
    NavSection::Configuration,
];

/// Wraps a page in the sidebar, the status line and the global dialogs.
#[component]
pub fn AppLayout(store: AppStore, children: Children) -> impl IntoView {
    view! {
        <a class="skip" href="#sheet">"Skip to content"</a>
        <div class="frame">
            <Sidebar store />
            <main class="sheet" id="sheet" tabindex="-1" class:stale=move || store.is_stale()>{children()}</main>
            <StatusLine store />
            <MobileTabBar store />
        </div>
        <HatchPattern />
        <ConfirmDialog store />
        <ShortcutsDialog store />
        <Toasts store />
    }
}

/// Title, context, tabs and actions of a page.
#[component]
pub fn PageHeader(
    store: AppStore,
    #[prop(into)] title: Signal<String>,
    #[prop(optional, into)] context: Option<Signal<String>>,
    /// The content between the title and the actions, such as tabs or an id.
    #[prop(optional)]
    middle: Option<AnyView>,
    #[prop(optional)] actions: Option<AnyView>,
    /// Whether the title is a user's text of any length.
    #[prop(optional)]
    wraps: bool,
) -> impl IntoView {
    view! {
        <header class="head" class:wraps=wraps>
            <h1 data-testid="page-title">{title}</h1>
            {context.map(|context| view! { <span class="head-context">{context}</span> })}
            {middle}
            <StaleDataTag store />
            <span class="grow"></span>
            <span class="head-fleet">{fleet_selector(store)}</span>
            {actions}
        </header>
    }
}

/// The tabs in the header that link to a page's subpages.
#[component]
pub fn HeaderTabs(
    /// The URL, label and optional count of each tab.
    tabs: Vec<(String, &'static str, Option<Signal<String>>)>,
    current: usize,
) -> impl IntoView {
    let links = tabs
        .into_iter()
        .enumerate()
        .map(|(index, (href, label, count))| {
            view! {
                <a href=href aria-current=(index == current).then_some("page")>
                    {label}
                    {count.map(|count| view! { <span class="head-count">{count}</span> })}
                </a>
            }
        })
        .collect_view();
    view! { <nav class="head-tabs" aria-label="Sections of this page">{links}</nav> }
}

#[component]
fn Sidebar(store: AppStore) -> impl IntoView {
    let items = move |is_for_fleet: bool| {
        let sections = NavSection::ALL.into_iter();
        let own = sections.filter(move |section| section.is_for_fleet() == is_for_fleet);
        own.map(|section| view! { <NavItem store section /> })
            .collect_view()
    };
    view! {
        <aside class="side">
            <Brand />
            <FleetSwitch store />
            <nav aria-label="Pages">
                <h2 class="nav-group">"Fleet"</h2>
                {items(true)}
                <h2 class="nav-group">"Control plane"</h2>
                {items(false)}
            </nav>
            <div class="person">{user_info(store)} <UserButtons store /></div>
        </aside>
    }
}

#[component]
fn FleetSwitch(store: AppStore) -> impl IntoView {
    let count = move || {
        store.nodes.with(|n| {
            let members = nodes::count_members(n.value.as_ref()?);
            Some(format::nodes(u32::try_from(members).unwrap_or(u32::MAX)))
        })
    };
    view! { <div class="fleet">{fleet_selector(store)} <span>{count}</span></div> }
}

/// Shows the fleet's name, as a drop-down if there are several fleets. It appears in the sidebar, or in the header when the
/// sidebar is hidden.
fn fleet_selector(store: AppStore) -> impl IntoView {
    move || {
        let current = store.fleet_name.get();
        let mut names: Vec<String> = store
            .fleets
            .with(|fleets| fleets.iter().map(|f| f.name.clone()).collect());
        // The URL may name a fleet that no longer exists.
        if !names.contains(&current) {
            names.push(current.clone());
        }
        if names.len() < 2 {
            return view! { <strong>{current}</strong> }.into_any();
        }
        let options = names.into_iter().map(|name| {
            let chosen = name == current;
            view! { <option value=name.clone() prop:selected=chosen>{name.clone()}</option> }
        });
        let options = options.collect_view();
        view! {
            <select aria-label="Fleet" on:change=move |e| navigation::choose_fleet(store, &event_target_value(&e))>{options}</select>
            <IconView icon=IconName::UpDown />
        }
        .into_any()
    }
}

fn icon_of(section: NavSection) -> IconName {
    match section {
        NavSection::Overview => IconName::Overview,
        NavSection::Nodes => IconName::Nodes,
        NavSection::Endpoints => IconName::Route,
        NavSection::Traffic => IconName::Traffic,
        NavSection::Configuration => IconName::Braces,
        NavSection::Fleets => IconName::Layers,
        NavSection::Managers => IconName::Managers,
        NavSection::Licence => IconName::Licence,
        NavSection::Events => IconName::List,
        NavSection::Incidents => IconName::Warning,
        NavSection::Access => IconName::Shield,
        NavSection::Notifications => IconName::Bell,
        NavSection::Tokens => IconName::Key,
    }
}

#[component]
fn NavItem(store: AppStore, section: NavSection) -> impl IntoView {
    let current = Memo::new(move |_| store.location.with(PageLocation::section) == Some(section));
    let badge = Memo::new(move |_| badge(store, section));
    view! {
        <a class="nav-item" href=section.path() title=section.name() aria-current=move || current.get().then_some("page") data-testid=format!("nav-{}", section.shortcut_key())>
            <IconView icon=icon_of(section) />
            <span>{section.name()}</span>
            {move || badge.get().map(|(mark, text)| view! {
                <small class="badge">{mark.map(|mark| view! { <MarkIcon mark /> })} {text}</small>
            })}
        </a>
    }
}

/// Returns the sidebar badge of a section: a status mark and a count if something needs attention, otherwise the total.
fn badge(store: AppStore, section: NavSection) -> Option<(Option<StatusMark>, String)> {
    match section {
        NavSection::Nodes => store.nodes.with(|nodes| {
            let nodes = nodes.value.as_ref()?;
            let down = nodes.iter().filter(|n| n.state == NodeState::Down).count();
            let unreachable = nodes
                .iter()
                .filter(|n| n.state == NodeState::Unreachable)
                .count();
            let (mark, count) = match (down, unreachable) {
                (0, 0) => (None, nodes::count_members(nodes)),
                (0, unreachable) => (Some(StatusMark::Unreachable), unreachable),
                (down, unreachable) => (Some(StatusMark::Down), down + unreachable),
            };
            Some((mark, format::integer(count as u64)))
        }),
        NavSection::Configuration => store.newest.with(|newest| {
            // Until the newest version has loaded, take its number from the fleet list.
            let Some(newest) = newest.value.as_ref() else {
                return store.fleet.with(|fleet| {
                    let version = fleet.value.as_ref()?.as_ref()?.version;
                    let text = version.map_or_else(|| "none".to_owned(), |v| format!("v{v}"));
                    Some((None, text))
                });
            };
            if newest.is_none() {
                return Some((None, "none".to_owned()));
            }
            let config_status = store.config_status()?;
            Some((config_status.mark(), format!("v{}", config_status.version)))
        }),
        NavSection::Managers => store.status.with(|status| {
            let s = status.value.as_ref()?;
            // Without a leader, the status has no count of reachable voters, so use the responding manager's own list.
            let count_reachable = |all: &Vec<Manager>| {
                let reachable = all.iter().filter(|m| m.role != ManagerRole::Unreachable);
                reachable.count().to_string()
            };
            let reachable = match s.leader_id {
                Some(_) if s.reachable_voters == s.voters => {
                    return Some((None, s.voters.to_string()));
                }
                Some(_) => s.reachable_voters.to_string(),
                None => store
                    .managers
                    .with(|m| m.value.as_ref().map(count_reachable))?,
            };
            let text = format!("{reachable} of {}", s.voters);
            Some((Some(StatusMark::ManagerUnreachable), text))
        }),
        NavSection::Incidents => store.status.with(|status| {
            let fleet = store.fleet_name.get();
            let mut urgent = incident::needing_attention(status.value.as_ref()?)
                .filter(|it| incident::concerns(it, &fleet));
            let mark = incident::mark(urgent.next()?);
            Some((Some(mark), format::integer(1 + urgent.count() as u64)))
        }),
        NavSection::Licence => store.license.with(|license| {
            let l = license.value.as_ref()?;
            let days = l.days_left.map_or_else(String::new, |d| format!("{d} d"));
            match l.state {
                LicenseState::Expiring => Some((Some(StatusMark::Expiring), days)),
                LicenseState::Grace => Some((Some(StatusMark::Expiring), "grace".to_owned())),
                LicenseState::Free | LicenseState::Valid if l.over_by > 0 => Some((
                    Some(StatusMark::Unreachable),
                    format!("{} over", format::integer(l.over_by.into())),
                )),
                _ => None,
            }
        }),
        _ => None,
    }
}

/// The product's logo and name.
#[component]
pub fn Brand() -> impl IntoView {
    view! {
        <div class="brand">
            <Logo />
            <div>
                <strong>"KrakenD"</strong>
                <span>"Cluster Manager"</span>
            </div>
        </div>
    }
}

fn user_info(store: AppStore) -> impl IntoView {
    move || match store.login.get() {
        LoginState::SignedIn(session) => {
            let role =
                crate::pure::token::format_rights(session.role, session.grant, &session.grants);
            let grants =
                ScopedGrant::beyond_one_role(&session.grants).map(|grants| grants.join("; "));
            Some(view! {
                <p class="person-name">
                    <strong data-testid="user-name">{session.name.clone()}</strong>
                    // The initial token is named after its role, so do not show the same word twice.
                    <span title=grants>{(role != session.name).then_some(role)}</span>
                </p>
            })
        }
        _ => None,
    }
}

#[component]
fn UserButtons(store: AppStore) -> impl IntoView {
    // Signing out deletes the draft, so confirm first if there is one.
    let sign_out = move |_| {
        match store.drafts().first() {
        None => store.sign_out(),
        Some(_) => confirm_in_fleet(
            store,
            ConfirmPrompt {
                title: "Sign out and discard your draft?".to_owned(),
                consequences: vec![(
                    "Your changes will be lost.".to_owned(),
                    "Drafts may contain secrets, so this browser does not keep them after you sign out.".to_owned(),
                )],
                required_input: None,
                cancel_label: "Stay signed in".to_owned(),
                confirm_label: "Sign out".to_owned(),
                dangerous: true,
                run: Arc::new(move || {
                    store.sign_out();
                    Box::pin(async { Ok("Signing out.".to_owned()) })
                }),
            },
            None,
        ),
    }
    };
    view! {
        <span class="grow"></span>
        <a class="quiet-icon" href="/docs" target="_blank" aria-label="Handbook" title="Handbook"><IconView icon=IconName::Book /></a>
        <button type="button" class="quiet-icon" aria-label="Sign out" title="Sign out" data-testid="sign-out" on:click=sign_out>
            <IconView icon=IconName::SignOut />
        </button>
        <ThemeButton />
    }
}

/// The button that overrides the system's colour theme, and saves the choice.
#[component]
pub fn ThemeButton() -> impl IntoView {
    let toggle = move |_| {
        let dark = browser::storage_get("theme")
            .map_or_else(browser::system_is_dark, |theme| theme == "dark");
        let theme = if dark { "light" } else { "dark" };
        browser::storage_set("theme", theme);
        browser::set_theme(theme);
    };
    view! {
        <button type="button" class="quiet-icon" aria-label="Switch theme" title="Switch theme" data-testid="theme" on:click=toggle>
            <IconView icon=IconName::Theme />
        </button>
    }
}

/// Shows the age of the data while the event stream is interrupted.
#[component]
fn StaleDataTag(store: AppStore) -> impl IntoView {
    move || match store.connection.get() {
        EventStreamState::Reconnecting { last_message_ms } => Some(view! {
            <span class="tag warn">
                <MarkIcon mark=StatusMark::Reconnecting />
                {move || format!("{} old", format::duration(store.clock_ms.get() - last_message_ms))}
            </span>
        }),
        _ => None,
    }
}

/// The navigation bar on phones.
#[component]
fn MobileTabBar(store: AppStore) -> impl IntoView {
    let open = RwSignal::new(false);
    let section = Memo::new(move |_| store.location.with(PageLocation::section));
    Effect::new(move |_| {
        section.track();
        open.set(false);
    });
    let tab = move |tab_section: NavSection| {
        let short = match tab_section {
            NavSection::Configuration => "Config",
            other => other.name(),
        };
        let mark = Memo::new(move |_| badge(store, tab_section).and_then(|b| b.0));
        view! {
            <a class="tab" href=tab_section.path() aria-current=move || (section.get() == Some(tab_section)).then_some("page")>
                <span class="tab-icon"><IconView icon=icon_of(tab_section) /> {move || mark.get().map(|mark| view! { <MarkIcon mark /> })}</span>
                {short}
            </a>
        }
    };
    let incident_mark = Memo::new(move |_| badge(store, NavSection::Incidents).and_then(|it| it.0));
    let more = move |section: NavSection| view! { <NavItem store section /> };
    view! {
        <nav class="tabs" aria-label="Pages">
            {PHONE_TABS.into_iter().map(tab).collect_view()}
            <button type="button" class="tab" aria-expanded=move || open.get().to_string() on:click=move |_| open.update(|o| *o = !*o)>
                <span class="tab-icon"><IconView icon=IconName::More /> {move || incident_mark.get().map(|mark| view! { <MarkIcon mark /> })}</span>
                "More"
            </button>
            {move || open.get().then(|| view! {
                <div class="more">
                    {NavSection::ALL.into_iter().filter(|section| !PHONE_TABS.contains(section)).map(more).collect_view()}
                    <div class="person">{user_info(store)} <UserButtons store /></div>
                </div>
            })}
        </nav>
    }
}
