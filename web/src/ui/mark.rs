//! Status marks: 12 px icons that always accompany a text label. Screen readers announce only the label.

use crate::pure::event::StatusMark;
use leptos::prelude::*;

const HEXAGON: &str = "M6 .8 10.5 3.4v5.2L6 11.2 1.5 8.6V3.4z";
const RING: &str = "M10.5 6a4.5 4.5 0 1 1-9 0 4.5 4.5 0 0 1 9 0z";
const CROSS: &str = "m4.3 4.3 3.4 3.4m0-3.4L4.3 7.7";

/// Renders a status mark as inline SVG.
#[component]
pub fn MarkIcon(mark: StatusMark) -> impl IntoView {
    let parts: &[(&str, &str)] = match mark {
        StatusMark::Active => &[("m-fill", "M10.4 6a4.4 4.4 0 1 1-8.8 0 4.4 4.4 0 0 1 8.8 0z")],
        StatusMark::Unreachable => &[
            (
                "m-fill",
                "M6.9 1.2 11.6 9.6c.4.7-.1 1.4-.8 1.4H1.2c-.7 0-1.2-.7-.8-1.4L5.1 1.2c.4-.7 1.4-.7 1.8 0z",
            ),
            ("m-cut", "M6 4v3.2M6 8.6v.9"),
        ],
        StatusMark::Down => &[
            (
                "m-fill",
                "M2.4 1h7.2C10.4 1 11 1.6 11 2.4v7.2c0 .8-.6 1.4-1.4 1.4H2.4C1.6 11 1 10.4 1 9.6V2.4C1 1.6 1.6 1 2.4 1z",
            ),
            ("m-cut", CROSS),
        ],
        StatusMark::Removed => &[("m-line m-dash", RING)],
        StatusMark::Applied => &[("m-line m-bold", "m1.4 6.6 3 3 6.2-7")],
        StatusMark::Applying => &[
            ("m-track", RING),
            ("m-line m-turn", "M6 1.5A4.5 4.5 0 0 1 9.2 9.2"),
        ],
        StatusMark::Pending => &[("m-line", RING)],
        StatusMark::Refused => &[
            ("m-fill", "M3.7.6h4.6l3.1 3.1v4.6l-3.1 3.1H3.7L.6 8.3V3.7z"),
            ("m-cut m-bold", "M3.5 6h5"),
        ],
        StatusMark::Published => &[("m-line m-bold", "M6 8.2V1.4M2.9 4.3 6 1.3l3.1 3M1.4 11h9.2")],
        StatusMark::RolledBack => &[(
            "m-line m-bold",
            "M4.6 1.6 1.8 4.4l2.8 2.8M2.2 4.4h5.4a2.6 2.6 0 0 1 0 5.8H4.4",
        )],
        StatusMark::Drift => &[("m-line m-bold", "M1.4 4.2h9.2M1.4 7.8h9.2M8.2 1.4 3.8 10.6")],
        StatusMark::Held => &[("m-fill", "M2.6 1.4h2.2v9.2H2.6zM7.2 1.4h2.2v9.2H7.2z")],
        StatusMark::Leader => &[("m-fill", HEXAGON)],
        StatusMark::Follower => &[("m-line", HEXAGON)],
        StatusMark::Learner => &[("m-line m-dash", HEXAGON)],
        StatusMark::ManagerUnreachable => &[("m-fill", HEXAGON), ("m-cut", CROSS)],
        StatusMark::Live => &[
            ("m-ring", RING),
            ("m-fill", "M8.4 6a2.4 2.4 0 1 1-4.8 0 2.4 2.4 0 0 1 4.8 0z"),
        ],
        StatusMark::Reconnecting => &[(
            "m-line m-bold",
            "M9.8 3.2A4.6 4.6 0 1 0 10.6 6.7M10.4.8v3h-3",
        )],
        StatusMark::Expiring => &[("m-line", RING), ("m-line", "M6 3.6V6.2l1.6 1")],
        StatusMark::Dot => &[("m-fill", "M7.5 6a1.5 1.5 0 1 1-3 0 1.5 1.5 0 0 1 3 0z")],
    };
    let paths = parts
        .iter()
        .map(|(class, d)| view! { <path class=*class d=*d /> })
        .collect_view();
    let class = format!("mark {}", color_class(mark));
    view! { <svg class=class width="12" height="12" viewBox="-.4 -.4 12.8 12.8" aria-hidden="true">{paths}</svg> }
}

fn color_class(mark: StatusMark) -> &'static str {
    match mark {
        StatusMark::Active | StatusMark::Applied | StatusMark::Live => "t-ok",
        StatusMark::Unreachable
        | StatusMark::Reconnecting
        | StatusMark::Expiring
        | StatusMark::Drift
        | StatusMark::Held => "t-warn",
        StatusMark::Down | StatusMark::Refused | StatusMark::ManagerUnreachable => "t-bad",
        StatusMark::Applying | StatusMark::Published | StatusMark::Leader => "t-accent",
        StatusMark::Removed
        | StatusMark::Pending
        | StatusMark::Follower
        | StatusMark::Learner
        | StatusMark::RolledBack
        | StatusMark::Dot => "t-idle",
    }
}
