//! The fleet, the team and the time range, which stay in the URL from page to page.

use krakend_api::Fleet;

use super::route::{PageLocation, PageRoute, encode};

/// A time range that ends now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PresetRange {
    pub seconds: u32,
    pub label: &'static str,
    /// Its value of the parameter `range`.
    pub name: &'static str,
}

#[rustfmt::skip]
pub const PRESET_RANGES: [PresetRange; 6] = [
    PresetRange { seconds: 600, label: "10 min", name: "10m" },
    PresetRange { seconds: 3_600, label: "1 h", name: "1h" },
    PresetRange { seconds: 21_600, label: "6 h", name: "6h" },
    PresetRange { seconds: 86_400, label: "24 h", name: "24h" },
    PresetRange { seconds: 604_800, label: "7 d", name: "7d" },
    PresetRange { seconds: 2_592_000, label: "30 d", name: "30d" },
];

impl PresetRange {
    #[must_use]
    pub fn of_location(location: &PageLocation) -> Option<Self> {
        let name = location.get("range")?;
        PRESET_RANGES.into_iter().find(|range| range.name == name)
    }

    #[must_use]
    pub fn of_seconds(seconds: u32) -> Option<Self> {
        PRESET_RANGES
            .into_iter()
            .find(|range| range.seconds == seconds)
    }
}

/// Adds the team and the time range of the current page to a link that does not name its own.
#[must_use]
pub fn carry_over(current: &PageLocation, url: &str) -> String {
    let target = PageLocation::parse(url);
    let mut keys = vec!["team", "range"];
    if has_custom_range(&current.page) && has_custom_range(&target.page) {
        keys.extend(["from", "to"]);
    }
    let mut url = url.to_owned();
    for key in keys {
        if let Some(value) = current.get(key)
            && target.query.iter().all(|(named, _)| named != key)
        {
            let separator = if url.contains('?') { '&' } else { '?' };
            url += &format!("{separator}{key}={}", encode(value));
        }
    }
    url
}

/// Other pages show no such range, or mean something else by `from`.
fn has_custom_range(page: &PageRoute) -> bool {
    matches!(
        page,
        PageRoute::Traffic | PageRoute::Catalog | PageRoute::Endpoint
    )
}

/// The fleet to open in place of `selected` when the URL names none: the largest, unless `selected` has nodes.
#[must_use]
pub fn better_first_fleet<'a>(fleets: &'a [Fleet], selected: &str) -> Option<&'a str> {
    let mut with_nodes = fleets.iter().filter(|fleet| fleet.nodes > 0);
    if with_nodes.clone().any(|fleet| fleet.name == selected) {
        return None;
    }
    let first = with_nodes.next()?;
    let largest = with_nodes.fold(first, |largest, fleet| {
        if fleet.nodes > largest.nodes {
            fleet
        } else {
            largest
        }
    });
    Some(&largest.name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn team_and_range_stay_unless_the_link_names_its_own() {
        let current = PageLocation::parse("/traffic?team=orders&range=6h&from=a&to=b&node=1");
        for (link, expected) in [
            ("/nodes", "/nodes?team=orders&range=6h"),
            (
                "/incidents?team=payments",
                "/incidents?team=payments&range=6h",
            ),
            ("/configuration/7", "/configuration/7?team=orders&range=6h"),
            ("/endpoints", "/endpoints?team=orders&range=6h&from=a&to=b"),
        ] {
            assert_eq!(carry_over(&current, link), expected);
        }
        let comparison = PageLocation::parse("/configuration/7?from=5");
        assert_eq!(carry_over(&comparison, "/traffic"), "/traffic");
    }

    #[test]
    fn the_first_visit_leaves_a_fleet_without_nodes_for_the_largest() {
        let fleet = |name: &str, nodes: u32| -> Fleet {
            serde_json::from_value(json!({"name": name, "nodes": nodes, "generation": 0}))
                .expect("a fleet")
        };
        let fleets = [fleet("default", 0), fleet("lab", 1), fleet("production", 4)];
        assert_eq!(better_first_fleet(&fleets, "default"), Some("production"));
        assert_eq!(better_first_fleet(&fleets, "lab"), None);
        assert_eq!(better_first_fleet(&fleets[..1], "default"), None);
    }
}
