//! The `security/*` namespaces: CORS, security headers and bot detection.

pub mod bot_detector;
pub mod cors;
pub mod http;
pub mod ip_filter;
