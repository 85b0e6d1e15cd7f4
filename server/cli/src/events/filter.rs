//! The filters of `events` that the API lacks.

use krakend_api as api;

use crate::time_range::TimeRange;

pub struct EventFilter {
    pub node_id: Option<String>,
    pub lowercase_text: Option<String>,
    pub range: TimeRange,
}

impl EventFilter {
    pub fn is_empty(&self) -> bool {
        self.node_id.is_none()
            && self.lowercase_text.is_none()
            && self.range.start.is_none()
            && self.range.end.is_none()
    }

    pub fn matches(&self, event: &api::Event) -> bool {
        if self.node_id.is_some() && self.node_id != event.subject_id {
            return false;
        }
        if let Some(text) = &self.lowercase_text
            && !event.message.to_lowercase().contains(text)
        {
            return false;
        }
        let time = event.time.parse().ok();
        time.is_none_or(|time| self.range.contains(time))
    }
}
