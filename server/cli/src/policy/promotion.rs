//! The flags of `fleets policy` that make a fleet take only what has served in another.

use anyhow::Context;
use krakend_api as api;
use krakend_settings::parse_duration;

use crate::tables::format_duration;

const HEADING: &str = "Promotion";

#[derive(clap::Args)]
pub struct PromotionFlags {
    /// Admit only sources that have served in this fleet, judged, and were not rolled back there
    #[arg(long, value_name = "FLEET", help_heading = HEADING)]
    served_in: Option<String>,
    /// Time for which a source must have served there [default: 30m]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = HEADING)]
    served_for: Option<u64>,
    /// Let passed specs count instead of the judge, for a fleet with too few requests
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, hide_possible_values = true, help_heading = HEADING)]
    accept_specs: Option<bool>,
    /// Admit sources that have not served in another fleet
    #[arg(long, conflicts_with_all = ["served_in", "served_for", "accept_specs"], help_heading = HEADING)]
    no_served_in: bool,
}

impl PromotionFlags {
    pub fn is_empty(&self) -> bool {
        self.served_in.is_none()
            && self.served_for.is_none()
            && self.accept_specs.is_none()
            && !self.no_served_in
    }

    pub fn apply_to(
        &self,
        stored: Option<api::PromotionRule>,
    ) -> anyhow::Result<Option<api::PromotionRule>> {
        if self.no_served_in {
            return Ok(None);
        }
        if self.is_empty() {
            return Ok(stored);
        }
        let stored = stored.as_ref();
        let from = self.served_in.as_ref().or(stored.map(|rule| &rule.from));
        let min_served_s = self.served_for.or(stored.map(|rule| rule.min_served_s));
        let accept_specs = self.accept_specs.or(stored.map(|rule| rule.accept_specs));
        Ok(Some(api::PromotionRule {
            from: from
                .context("name the fleet that serves first with --served-in")?
                .clone(),
            min_served_s: min_served_s.unwrap_or_else(api::PromotionRule::default_min_served_s),
            accept_specs: accept_specs.unwrap_or(false),
        }))
    }
}

pub fn format_rule(rule: &api::PromotionRule) -> String {
    let specs = if rule.accept_specs {
        " or with passed specs"
    } else {
        ""
    };
    format!(
        "only what has served in {}, judged{specs}, for {}",
        rule.from,
        format_duration(rule.min_served_s)
    )
}
