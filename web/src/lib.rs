//! The dashboard of the cluster manager.
//!
//! Its only dependency on the server is the API's JSON types. [`pure`] contains the logic that needs no browser and is tested
//! natively. The other modules compile only for `wasm32`.

pub mod pure;

#[cfg(target_arch = "wasm32")]
mod app;
#[cfg(target_arch = "wasm32")]
mod data;
#[cfg(target_arch = "wasm32")]
mod pages;
#[cfg(target_arch = "wasm32")]
mod ui;

#[cfg(target_arch = "wasm32")]
pub use app::mount;
