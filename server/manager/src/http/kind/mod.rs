//! Describes each kind of resource that operators set, once. Its GET, PUT and DELETE, and the
//! installation's dump, diff and prune, all follow from its [`Kind`].

mod requests;

use std::sync::Arc;

use axum::http::StatusCode;
use krakend_domain::{ClusterState, Edit, FleetName, ResourceKey, is_label_key};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{ApiContext, auth::caller::ApiCaller, problem::ApiError};
pub use requests::{KindRead, KindWrite};

/// Stands for the fleet's name in [`Kind::PLACE`].
pub const FLEET: &str = "{fleet}";
/// Stands for the resource's name in [`Kind::PLACE`].
pub const NAME: &str = "{name}";

pub trait Kind: 'static {
    /// The body of a PUT, and the entry of the installation's file.
    type Spec: Serialize + DeserializeOwned + Send;
    /// The response to a GET. It has no secrets, and may have observed state.
    type View: Serialize + DeserializeOwned + Send + 'static;

    /// The keys that lead to the entry in the file. Empty if the file lacks this kind.
    const PLACE: &'static [&'static str];
    /// How a PUT takes a view, if that is not the spec.
    const WRITE_BACK: Option<WriteBack<Self::View>> = None;
    /// Whether [`Self::view`] must run on the blocking pool.
    const HAS_SLOW_VIEW: bool = false;

    fn key(id: ResourceId) -> ResourceKey;

    /// The stored spec, with its secrets.
    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec>;

    /// Validates a spec.
    fn edit(state: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError>;

    /// Returns `None` if the resource does not exist for this caller.
    fn view(context: &ViewContext) -> Option<Self::View>;

    /// Completes the body of a PUT with stored settings that no view shows. `retains` is the
    /// request's `retain`.
    fn complete(_state: &ClusterState, _id: &ResourceId, _spec: &mut Self::Spec, _retains: bool) {}

    /// Checks what the operation's permission leaves open.
    fn authorize(
        _caller: &mut ApiCaller,
        _state: &ClusterState,
        _edit: &Edit,
    ) -> Result<(), ApiError> {
        Ok(())
    }

    /// For a kind whose entry in the file is abbreviated, or has other resources within it.
    fn spec_of_entry(entry: &Value) -> Value {
        entry.clone()
    }

    fn entry_of_spec(spec: Value) -> Value {
        spec
    }
}

/// Lets a client send back what it has read, with or without changes.
pub struct WriteBack<View> {
    /// A field that every view has, and no spec.
    pub marker: &'static str,
    /// The fields that show a setting which this form cannot change. Observed fields are ignored.
    pub fixed: &'static [&'static str],
    pub edits: fn(&ClusterState, ResourceId, View) -> Result<Vec<Edit>, ApiError>,
}

/// Tells the resources of one kind apart. A kind ignores the parts that its URL lacks.
#[derive(Clone, Debug)]
pub struct ResourceId {
    pub fleet: FleetName,
    pub name: String,
}

impl Default for ResourceId {
    fn default() -> Self {
        Self {
            fleet: FleetName::default_fleet(),
            name: String::new(),
        }
    }
}

impl ResourceId {
    pub fn of(resource: &ResourceKey) -> Self {
        Self {
            fleet: resource
                .fleet()
                .cloned()
                .unwrap_or_else(FleetName::default_fleet),
            name: resource.name().unwrap_or_default().into(),
        }
    }

    /// Rejects an invalid name with this problem type.
    pub fn check_name(&self, problem: &str) -> Result<(), ApiError> {
        if is_label_key(&self.name) {
            return Ok(());
        }
        let detail = "a name has 1 to 63 letters, digits, dots, hyphens or underscores";
        Err(ApiError::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            problem,
            detail,
        ))
    }
}

/// The inputs of a resource's view.
pub struct ViewContext {
    pub api: Arc<ApiContext>,
    pub caller: ApiCaller,
    pub state: ClusterState,
    pub id: ResourceId,
}
