//! Builds the API's routes from the table of operations.

mod parameters;
mod table;

use std::sync::Arc;

use axum::{
    Router,
    middleware::{from_fn, from_fn_with_state},
    routing::MethodRouter,
};

use super::{
    ApiContext, MAX_BODY_BYTES,
    auth::{
        guard::{GuardContext, guard},
        permission::{Permission, Scope},
    },
    handlers::configuration,
    middleware::{body_limit, deadline},
};

pub use parameters::reject_unknown_inputs;
pub use table::OPERATIONS;
#[cfg(test)]
pub use table::OpenApiHandlers;

/// One row of the table of operations.
pub struct Operation {
    /// The HTTP method, in lower case.
    pub method: &'static str,
    pub path: &'static str,
    /// The operation's group in the OpenAPI document and in the handbook.
    #[cfg_attr(not(test), allow(dead_code, reason = "tests make the description"))]
    pub tag: &'static str,
    pub permission: Permission,
    pub scope: Scope,
    options: &'static [RouteOption],
    handler: fn() -> MethodRouter<Arc<ApiContext>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RouteOption {
    /// The body is a whole configuration, and has a higher size limit.
    LargeBody,
    /// All steps of the request share one deadline.
    SharedDeadline,
    /// A team's grant admits it too, and the handler confines it to that team.
    ForTeams,
}

impl Operation {
    /// Whether the operation changes something. A POST that only checks its body does not.
    pub fn is_write(&self) -> bool {
        let may_write = matches!(
            self.permission,
            Permission::Publish
                | Permission::Respond
                | Permission::Review
                | Permission::Operate
                | Permission::Administer
        );
        self.method != "get" && (may_write || self.scope == Scope::Caller)
    }

    pub fn is_for_teams(&self) -> bool {
        self.options.contains(&RouteOption::ForTeams)
    }

    fn guarded_handler(&'static self, api: &Arc<ApiContext>) -> MethodRouter<Arc<ApiContext>> {
        let mut handler = (self.handler)();
        if self.options.contains(&RouteOption::SharedDeadline) {
            handler = handler.route_layer(from_fn(deadline::share_across_steps));
        }
        let context = GuardContext {
            api: api.clone(),
            operation: self,
        };
        handler.route_layer(from_fn_with_state(context, guard))
    }
}

pub fn router(api: &Arc<ApiContext>) -> Router<Arc<ApiContext>> {
    let with_limit = |has_large_body: bool, limit: usize| {
        let mut router = Router::new();
        for operation in OPERATIONS {
            if operation.options.contains(&RouteOption::LargeBody) == has_large_body {
                router = router.route(operation.path, operation.guarded_handler(api));
            }
        }
        body_limit::with_max_body_size(router, limit)
    };
    with_limit(false, MAX_BODY_BYTES).merge(with_limit(true, configuration::MAX_BODY_BYTES))
}
