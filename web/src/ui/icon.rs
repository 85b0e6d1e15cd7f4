//! Icons of 16 px with a 1.4 px stroke. They are decorative: the control that they belong to has the accessible name.

use leptos::prelude::*;

/// Identifies one of the dashboard's icons.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IconName {
    Overview,
    Route,
    Theme,
    SignOut,
    More,
    Copy,
    Nodes,
    Traffic,
    Braces,
    Managers,
    Licence,
    List,
    Key,
    Shield,
    Warning,
    Bell,
    Book,
    Layers,
    Search,
    Down,
    UpDown,
    Right,
    Close,
    Columns,
    SortedDown,
    SortedUp,
}

/// Renders an icon as inline SVG.
#[component]
pub fn IconView(icon: IconName) -> impl IntoView {
    let (lines, fill) = match icon {
        IconName::Overview => (
            "M1.8 10.6a6.2 6.2 0 0 1 12.4 0M7.6 10.6l2.8-3.8M4.8 13.4h6.4",
            "",
        ),
        IconName::Book => (
            "M8 4.2C6.6 3 4.4 2.8 1.8 3v9.4c2.6-.2 4.8 0 6.2 1.2 1.4-1.2 3.6-1.4 6.2-1.2V3c-2.6-.2-4.8 0-6.2 1.2v9.4",
            "",
        ),
        IconName::Layers => (
            "M8 2.2l6 3.2-6 3.2-6-3.2zM2 8.2l6 3.2 6-3.2M2 11l6 3.2 6-3.2",
            "",
        ),
        IconName::Route => (
            "M1.8 8h4.4l3-4.4h5M6.2 8l3 4.4h5M12.2 1.8l2 1.8-2 1.8M12.2 10.6l2 1.8-2 1.8",
            "",
        ),
        IconName::Theme => (
            "M13.6 8A5.6 5.6 0 1 1 2.4 8a5.6 5.6 0 0 1 11.2 0z",
            "M8 2.4a5.6 5.6 0 0 1 0 11.2z",
        ),
        IconName::SignOut => (
            "M6.4 2.6H3.6a1 1 0 0 0-1 1v8.8a1 1 0 0 0 1 1h2.8M6.6 8h6.8M10.8 5.2 13.6 8l-2.8 2.8",
            "",
        ),
        IconName::More => (
            "",
            "M4.2 8a1.2 1.2 0 1 1-2.4 0 1.2 1.2 0 0 1 2.4 0zM9.2 8a1.2 1.2 0 1 1-2.4 0 1.2 1.2 0 0 1 2.4 0zM14.2 8a1.2 1.2 0 1 1-2.4 0 1.2 1.2 0 0 1 2.4 0z",
        ),
        IconName::Nodes => (
            "M5.4 3.8a1.8 1.8 0 1 1-3.6 0 1.8 1.8 0 0 1 3.6 0zM14.2 3.8a1.8 1.8 0 1 1-3.6 0 1.8 1.8 0 0 1 3.6 0zM5.4 12.2a1.8 1.8 0 1 1-3.6 0 1.8 1.8 0 0 1 3.6 0zM14.2 12.2a1.8 1.8 0 1 1-3.6 0 1.8 1.8 0 0 1 3.6 0z",
            "",
        ),
        IconName::Traffic => ("M1.4 8.4h2.8L6.4 3l3.2 10 2.2-4.6h2.8", ""),
        IconName::Braces => (
            "M5.4 1.8C3 2.2 4.4 6.4 1.8 8c2.6 1.6 1.2 5.8 3.6 6.2M10.6 1.8c2.4.4 1 4.6 3.6 6.2-2.6 1.6-1.2 5.8-3.6 6.2",
            "",
        ),
        IconName::Managers => (
            "M8 1.6l2.6 1.5v3L8 7.6 5.4 6.1v-3zM4.4 8.2 7 9.7v3l-2.6 1.5-2.6-1.5v-3zM11.6 8.2l2.6 1.5v3l-2.6 1.5L9 12.7v-3z",
            "",
        ),
        IconName::Licence => (
            "M12.4 6.2a4.4 4.4 0 1 1-8.8 0 4.4 4.4 0 0 1 8.8 0zM5.6 10l-.8 4.4L8 12.8l3.2 1.6-.8-4.4M6.2 6.2l1.2 1.3 2.4-2.5",
            "",
        ),
        IconName::List => (
            "M5.6 4h8.4M5.6 8h8.4M5.6 12h8.4M2.2 4h.6M2.2 8h.6M2.2 12h.6",
            "",
        ),
        IconName::Key => (
            "M7.6 11a2.8 2.8 0 1 1-5.6 0 2.8 2.8 0 0 1 5.6 0zM6.8 9l6.4-6.4M10.6 5.2l2 2M8.8 7l1.2 1.2",
            "",
        ),
        IconName::Shield => (
            "M8 1.8l5.2 2v4c0 3-2 5.2-5.2 6.4C4.8 13 2.8 10.8 2.8 7.8v-4zM5.8 7.8l1.6 1.6 2.8-3",
            "",
        ),
        IconName::Warning => ("M8 2.2l6.2 11H1.8zM8 6.6v3M8 11.4v.1", ""),
        IconName::Bell => (
            "M3 11.4c1-1.2 1.2-2.4 1.2-5a3.8 3.8 0 0 1 7.6 0c0 2.6.2 3.8 1.2 5zM6.6 13.8h2.8",
            "",
        ),
        IconName::Search => (
            "M11.4 7a4.6 4.6 0 1 1-9.2 0 4.6 4.6 0 0 1 9.2 0zM10.4 10.4l3.6 3.6",
            "",
        ),
        IconName::Down => ("M4.4 6.4 8 10l3.6-3.6", ""),
        IconName::UpDown => ("M5 6 8 3l3 3M5 10l3 3 3-3", ""),
        IconName::Right => ("M6.2 4.2 10 8l-3.8 3.8", ""),
        IconName::Close => ("M4 4l8 8M12 4l-8 8", ""),
        IconName::Columns => ("M2 4.4h12M4 8h8M6 11.6h4", ""),
        IconName::SortedDown => ("", "M3.6 6h8.8L8 11.2z"),
        IconName::SortedUp => ("", "M3.6 10.4h8.8L8 5.2z"),
        IconName::Copy => (
            "M6.6 5.4h5.8a1 1 0 0 1 1 1v5.8a1 1 0 0 1-1 1H6.6a1 1 0 0 1-1-1V6.4a1 1 0 0 1 1-1zM3.4 10.6a.8.8 0 0 1-.8-.8V3.6a1 1 0 0 1 1-1h6.2a.8.8 0 0 1 .8.8",
            "",
        ),
    };
    view! {
        <svg class="icon" width="16" height="16" viewBox="0 0 16 16" aria-hidden="true">
            <path class="i-line" d=lines />
            <path class="i-fill" d=fill />
        </svg>
    }
}

/// The product's logo: a K with curled arms.
#[component]
pub fn Logo() -> impl IntoView {
    view! {
        <svg class="logo" width="28" height="28" viewBox="0 0 28 28" aria-hidden="true">
            <rect class="logo-box" width="28" height="28" rx="6" />
            <path class="logo-line" d="M9.8 6.8v14.4M10.2 14.6C13.4 13.8 15 11.6 15.4 9.4c.4-2.2 2.2-3.2 3.8-2.4 1.6.9 1.4 3.2-.2 3.4-1 .1-1.6-.6-1.5-1.3M12.6 13.4c2 1 3 3 3.8 5.2.7 2 2.6 2.8 4 1.8 1.3-1 1-2.9-.3-3.1-.9-.1-1.5.5-1.4 1.2" />
        </svg>
    }
}
