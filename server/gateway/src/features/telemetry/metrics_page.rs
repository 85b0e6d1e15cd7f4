//! The pages on which a configuration offers its metrics.

use std::sync::Arc;

use http::HeaderValue;

/// A page of metrics that a listener serves.
pub trait MetricsPage: Send + Sync {
    fn path(&self) -> &'static str;
    /// Returns the page's content type and body.
    fn render(&self) -> (HeaderValue, String);
}

/// Listen addresses as configured, such as `:8090`, each with the page that it serves.
pub type MetricsPages = Vec<(String, Arc<dyn MetricsPage>)>;
