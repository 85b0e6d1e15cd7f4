//! The table of operations. The routes, the permission checks, the OpenAPI document and the
//! handbook's table of permissions all come from it.

use super::{Operation, RouteOption};
use crate::http::{
    auth::permission::{Permission, Scope},
    handlers::{
        access::{self, api_key_list, api_keys, revocations, usage},
        audit, audit_feed, budget, bundles, changes, clock, configuration, cookie, difference,
        discovery, embedded_features, endpoints, events, feature_level, fleets, format, group,
        incidents, installation, join_tokens, keyring, licensing, managers, measurements, nodes,
        notifications, objectives, operations, promotion, requests, restart, restore, rollout,
        secret, sign_in, silences, snapshot,
        staged::{self, checks, declarations, enforcement, judge, policy},
        statistics, teams, timeline, tokens, trial,
    },
    metrics, openapi,
};

macro_rules! operations {
    ($($tag:literal {$(
        $method:ident $path:literal => $($handler:ident)::+, $permission:ident in $scope:ident $(, $option:ident)*;
    )*})*) => {
        pub static OPERATIONS: &[Operation] = &[$($(Operation {
            method: stringify!($method),
            path: $path,
            tag: $tag,
            permission: Permission::$permission,
            scope: Scope::$scope,
            options: &[$(RouteOption::$option),*],
            handler: || axum::routing::$method($($handler)::+),
        },)*)*];

        /// The handlers' descriptions, and the schema of errors, which no handler references.
        #[cfg(test)]
        #[derive(utoipa::OpenApi)]
        #[openapi(components(schemas(krakend_api::Problem)), paths($($($($handler)::+,)*)*))]
        pub struct OpenApiHandlers;
    };
}

operations! {
    "Status" {
        get "/livez" => group::livez, Public in Group;
        get "/readyz" => group::readyz, Public in Group;
        get "/v1/openapi.json" => openapi::document, Public in Group;
        get "/v1/status" => group::status, Read in Filtered;
        get "/v1/events" => events::events, Read in Filtered;
        get "/v1/events/history" => events::list, Read in Filtered;
        get "/metrics" => metrics::metrics, Read in Metrics;
        get "/v1/discovery/prometheus" => discovery::prometheus, Read in Filtered;
    }
    "Installation" {
        get "/v1/installation" => installation::dump, Check in AllFleets;
        put "/v1/installation" => installation::apply, Administer in AllFleets, LargeBody;
        post "/v1/installation/diff" => installation::diff, Check in AllFleets, LargeBody;
        get "/v1/installation/secrets" => installation::dump_with_secrets, Administer in AllFleets;
        get "/v1/installation/schema" => installation::schema, Public in Group;
    }
    "Fleets" {
        get "/v1/fleets" => fleets::list, Read in Filtered;
        get "/v1/fleets/{fleet}" => fleets::show, Read in Fleet;
        put "/v1/fleets/{fleet}" => fleets::create, Operate in AllFleets;
        delete "/v1/fleets/{fleet}" => fleets::remove, Administer in AllFleets;
        get "/v1/fleets/{fleet}/embedded-features" => embedded_features::show, Check in Fleet;
    }
    "Versions" {
        get "/v1/format" => format::show, Read in Group;
        get "/v1/fleets/{fleet}/versions" => configuration::list, Read in Fleet, LargeBody;
        post "/v1/fleets/{fleet}/versions" => configuration::publish, Publish in Fleet, LargeBody, SharedDeadline;
        get "/v1/fleets/{fleet}/versions/{number}" => configuration::show, Read in Fleet;
        get "/v1/fleets/{fleet}/versions/{number}/document" => difference::export, Inspect in Fleet;
        post "/v1/fleets/{fleet}/check" => configuration::check, Check in Fleet, LargeBody;
        get "/v1/fleets/{fleet}/diff" => difference::between, Read in Fleet, LargeBody;
        post "/v1/fleets/{fleet}/check-files" => bundles::check_files, Check in Fleet, LargeBody;
        post "/v1/fleets/{fleet}/diff" => difference::diff_document, Check in Fleet, LargeBody;
        post "/v1/fleets/{fleet}/rollback" => changes::rollback::rollback, Publish in Fleet, SharedDeadline;
        get "/v1/fleets/{fleet}/files/{sha256}" => bundles::export, Inspect in Fleet, LargeBody;
        put "/v1/fleets/{fleet}/files/{sha256}" => bundles::store, Publish in Fleet, LargeBody, SharedDeadline, ForTeams;
        post "/v1/fleets/{fleet}/render" => bundles::render, Operate in Fleet, LargeBody;
        post "/v1/fleets/{fleet}/trials" => trial::run, Publish in Fleet, LargeBody, ForTeams;
    }
    "Changes" {
        get "/v1/fleets/{fleet}/changes" => changes::list, Read in Fleet;
        get "/v1/fleets/{fleet}/changes/{change}" => changes::show, Read in Fleet;
        get "/v1/fleets/{fleet}/changes/{change}/review" => changes::review::show, Read in Fleet;
        post "/v1/fleets/{fleet}/changes/{change}/approve" => changes::approve, Review in Fleet, ForTeams;
        post "/v1/fleets/{fleet}/changes/{change}/reject" => changes::reject, Review in Fleet, ForTeams;
        post "/v1/fleets/{fleet}/changes/{change}/cancel" => changes::cancel, Publish in Fleet, ForTeams;
        get "/v1/fleets/{fleet}/owner" => changes::owner, Read in Fleet;
        post "/v1/fleets/{fleet}/platform/rollback" => changes::rollback::undo_platform, Publish in Fleet;
    }
    "Promotion" {
        get "/v1/sources" => promotion::overview::show, Read in Filtered;
        post "/v1/fleets/{fleet}/promotions" => promotion::promote, Publish in Fleet, LargeBody, ForTeams;
        post "/v1/fleets/{fleet}/promotion-preview" => promotion::preview, Publish in Fleet, LargeBody, ForTeams;
        get "/v1/fleets/{fleet}/variables" => promotion::variables::show, Read in Fleet;
        put "/v1/fleets/{fleet}/variables" => promotion::variables::set, Operate in Fleet;
        get "/v1/fleets/{fleet}/policy/promotion" => promotion::rule::show, Read in Fleet;
        put "/v1/fleets/{fleet}/policy/promotion" => promotion::rule::set, Operate in Fleet;
        delete "/v1/fleets/{fleet}/policy/promotion" => promotion::rule::remove, Operate in Fleet;
    }
    "Teams" {
        get "/v1/fleets/{fleet}/teams" => teams::list, Read in Fleet;
        get "/v1/fleets/{fleet}/teams/{team}" => teams::show, Read in Fleet;
        put "/v1/fleets/{fleet}/teams/{team}" => teams::set, Administer in Fleet;
        delete "/v1/fleets/{fleet}/teams/{team}" => teams::remove, Administer in Fleet;
        get "/v1/fleets/{fleet}/teams/{team}/endpoints" => teams::endpoints, Read in Fleet;
        post "/v1/fleets/{fleet}/teams/{team}/publications" => changes::team::publish, Publish in Fleet, LargeBody, ForTeams;
        post "/v1/fleets/{fleet}/teams/{team}/rollback" => changes::team::roll_back, Publish in Fleet, ForTeams;
        get "/v1/fleets/{fleet}/publications" => changes::publications::list, Read in Fleet;
        get "/v1/fleets/{fleet}/publications/{publication}" => changes::publications::show, Read in Fleet;
        get "/v1/fleets/{fleet}/publications/{publication}/diff" => changes::publications::diff, Read in Fleet;
        post "/v1/fleets/{fleet}/publications/{publication}/approve" => changes::publications::approve, Review in Fleet, ForTeams;
        post "/v1/fleets/{fleet}/publications/{publication}/cancel" => changes::publications::cancel, Publish in Fleet, ForTeams;
    }
    "Rollouts" {
        get "/v1/fleets/{fleet}/rollout" => rollout::show, Read in Fleet;
        get "/v1/fleets/{fleet}/rollouts" => staged::list, Read in Fleet;
        post "/v1/fleets/{fleet}/rollouts" => staged::begin, Operate in Fleet;
        get "/v1/fleets/{fleet}/rollouts/{rollout}" => staged::show, Read in Fleet;
        post "/v1/fleets/{fleet}/rollouts/{rollout}/approve" => staged::approve, Review in Fleet;
        post "/v1/fleets/{fleet}/rollouts/{rollout}/{action}" => staged::apply_rollout_action, Publish in Fleet;
    }
    "Policies" {
        get "/v1/fleets/{fleet}/policy" => policy::show, Read in Fleet;
        put "/v1/fleets/{fleet}/policy" => policy::set, Operate in Fleet;
        delete "/v1/fleets/{fleet}/policy" => policy::remove, Operate in Fleet;
        get "/v1/fleets/{fleet}/policy/judge" => judge::show, Read in Fleet;
        put "/v1/fleets/{fleet}/policy/judge" => judge::set, Operate in Fleet;
        get "/v1/fleets/{fleet}/policy/declarations" => declarations::show, Read in Fleet;
        put "/v1/fleets/{fleet}/policy/declarations" => declarations::set, Operate in Fleet;
        get "/v1/fleets/{fleet}/policy/checks/{name}" => checks::show, Read in Fleet;
        put "/v1/fleets/{fleet}/policy/checks/{name}" => checks::set, Administer in Fleet;
        delete "/v1/fleets/{fleet}/policy/checks/{name}" => checks::remove, Administer in Fleet;
        get "/v1/fleets/{fleet}/policy/enforcement" => enforcement::show, Read in Fleet;
        put "/v1/fleets/{fleet}/policy/enforcement" => enforcement::set, Administer in Fleet;
        delete "/v1/fleets/{fleet}/policy/enforcement" => enforcement::remove, Administer in Fleet;
        get "/v1/fleets/{fleet}/freeze" => policy::show_freeze, Read in Fleet;
        put "/v1/fleets/{fleet}/freeze" => policy::freeze, Operate in Fleet;
        delete "/v1/fleets/{fleet}/freeze" => policy::unfreeze, Operate in Fleet;
    }
    "Nodes" {
        get "/v1/nodes" => nodes::list, Read in Filtered;
        get "/v1/nodes/{id}" => nodes::show, Read in Node;
        delete "/v1/nodes/{id}" => nodes::remove, Operate in Node;
        post "/v1/nodes/{id}/drain" => operations::drain, Operate in Node;
        post "/v1/nodes/{id}/undrain" => operations::undrain, Operate in Node;
        post "/v1/nodes/{id}/restart" => restart::restart, Operate in Node;
        get "/v1/nodes/{id}/document" => operations::document, Inspect in Node;
        get "/v1/nodes/{id}/log" => operations::log, Inspect in Node;
        get "/v1/nodes/{id}/log-level" => operations::node_log_level, Inspect in Node;
        put "/v1/nodes/{id}/log-level" => operations::set_node_log_level, Operate in Node;
    }
    "Endpoints" {
        get "/v1/fleets/{fleet}/endpoints" => endpoints::list, Read in Fleet;
        get "/v1/fleets/{fleet}/endpoint" => endpoints::show, Read in Fleet;
    }
    "Traffic" {
        get "/v1/statistics" => statistics::query, Read in Filtered;
        get "/v1/failures" => requests::failures, Read in Fleet;
        get "/v1/requests" => requests::list, Inspect in Fleet, ForTeams;
        get "/v1/fleets/{fleet}/limited-clients" => access::status::limited_clients, Inspect in Fleet;
    }
    "API keys" {
        get "/v1/fleets/{fleet}/api-keys" => api_key_list::list, Read in Fleet;
        post "/v1/fleets/{fleet}/api-keys" => api_keys::create, Operate in Fleet;
        get "/v1/fleets/{fleet}/api-keys/{name}" => api_keys::show, Read in Fleet;
        delete "/v1/fleets/{fleet}/api-keys/{name}" => api_keys::revoke, Operate in Fleet;
        post "/v1/fleets/{fleet}/api-keys/{name}/rotate" => api_keys::rotate, Operate in Fleet;
        put "/v1/fleets/{fleet}/api-keys/{name}/roles" => api_keys::set_roles, Operate in Fleet;
        get "/v1/fleets/{fleet}/api-keys/{name}/usage" => usage::show, Read in Fleet;
        get "/v1/fleets/{fleet}/api-key-usage" => usage::export, Read in Fleet;
        post "/v1/fleets/{fleet}/api-key-imports" => api_keys::import, Operate in Fleet, LargeBody;
        get "/v1/fleets/{fleet}/revocations" => revocations::list, Inspect in Fleet;
        post "/v1/fleets/{fleet}/revocations" => revocations::add, Operate in Fleet;
        get "/v1/fleets/{fleet}/revocations/{revocation}" => revocations::show, Inspect in Fleet;
        delete "/v1/fleets/{fleet}/revocations/{revocation}" => revocations::remove, Operate in Fleet;
        get "/v1/fleets/{fleet}/access-status" => access::status::show, Read in Fleet;
    }
    "Incidents" {
        get "/v1/incidents" => incidents::list, Read in Filtered;
        get "/v1/incidents/{incident}" => incidents::show, Read in Incident;
        put "/v1/incidents/{incident}/acknowledgement" => incidents::acknowledge, Respond in Incident, ForTeams;
        delete "/v1/incidents/{incident}/acknowledgement" => incidents::unacknowledge, Respond in Incident, ForTeams;
        put "/v1/incidents/{incident}/silence" => incidents::silence, Respond in Incident, ForTeams;
        delete "/v1/incidents/{incident}/silence" => incidents::unsilence, Respond in Incident, ForTeams;
        get "/v1/silences" => silences::list, Read in Filtered;
        post "/v1/silences" => silences::add, Respond in Filtered, ForTeams;
        delete "/v1/silences/{silence}" => silences::end, Respond in Filtered, ForTeams;
        get "/v1/fleets/{fleet}/objectives" => objectives::list, Read in Fleet;
        get "/v1/fleets/{fleet}/objectives/{name}" => objectives::show, Read in Fleet;
        put "/v1/fleets/{fleet}/objectives/{name}" => objectives::set, Respond in Fleet, ForTeams;
        delete "/v1/fleets/{fleet}/objectives/{name}" => objectives::remove, Respond in Fleet, ForTeams;
        post "/v1/fleets/{fleet}/objective-preview" => objectives::preview, Read in Fleet;
        get "/v1/timeline" => timeline::show, Read in Fleet;
        get "/v1/notifications" => notifications::list, Read in Filtered;
        get "/v1/notifications/{name}" => notifications::show, Read in Filtered;
        put "/v1/notifications/{name}" => notifications::set, Administer in AllFleets;
        delete "/v1/notifications/{name}" => notifications::remove, Administer in AllFleets;
        post "/v1/notifications/{name}/test" => notifications::test, Administer in AllFleets;
    }
    "Tokens" {
        get "/v1/tokens" => tokens::list, Administer in AllFleets;
        post "/v1/tokens" => tokens::create, Administer in AllFleets;
        get "/v1/tokens/{id}" => tokens::show, Administer in AllFleets;
        delete "/v1/tokens/{id}" => tokens::revoke, Administer in Filtered;
        post "/v1/sign-outs" => sign_in::sign_out::sign_out, Administer in AllFleets;
        get "/v1/join-tokens" => join_tokens::list, Administer in Filtered;
        post "/v1/join-tokens" => join_tokens::create, Administer in Filtered;
        get "/v1/join-tokens/{id}" => join_tokens::show, Administer in Filtered;
        get "/v1/access-settings" => sign_in::settings::show, Administer in Group;
        put "/v1/access-settings" => sign_in::settings::set, Administer in AllFleets;
    }
    "Sign-in" {
        get "/v1/session" => cookie::current, Read in Caller;
        post "/v1/session" => cookie::begin, Public in Caller;
        delete "/v1/session" => cookie::end, Public in Caller;
        get "/v1/sign-in" => sign_in::browser::options, Public in Group;
        get "/v1/sign-in/start" => sign_in::browser::start, Public in Caller;
        get "/v1/sign-in/callback" => sign_in::browser::callback, Public in Caller;
        post "/v1/sign-in/exchange" => sign_in::exchange::exchange, Public in Caller;
        get "/v1/sign-in/logins/{key}" => sign_in::login::poll, Public in Caller;
        put "/v1/sign-in/logins/{key}" => sign_in::login::confirm, Read in Caller;
        get "/v1/sign-in/providers" => sign_in::providers::list, Administer in AllFleets;
        get "/v1/sign-in/providers/{name}" => sign_in::providers::show, Administer in AllFleets;
        put "/v1/sign-in/providers/{name}" => sign_in::providers::set, Administer in AllFleets;
        delete "/v1/sign-in/providers/{name}" => sign_in::providers::remove, Administer in AllFleets;
        get "/v1/sign-in/rules" => sign_in::rules::list, Administer in AllFleets;
        get "/v1/sign-in/rules/{name}" => sign_in::rules::show, Administer in AllFleets;
        put "/v1/sign-in/rules/{name}" => sign_in::rules::set, Administer in AllFleets;
        delete "/v1/sign-in/rules/{name}" => sign_in::rules::remove, Administer in AllFleets;
        get "/v1/sign-in/rule-combination" => sign_in::combination::show, Administer in AllFleets;
        put "/v1/sign-in/rule-combination" => sign_in::combination::set, Administer in AllFleets;
    }
    "Audit" {
        get "/v1/audit" => audit::list, Audit in Filtered, ForTeams;
        get "/v1/audit/export" => audit::export, Audit in Filtered, ForTeams;
        get "/v1/audit/feed" => audit_feed::feed, Audit in Filtered, ForTeams;
        get "/v1/audit/verify" => audit::verify, Audit in Group;
    }
    "Managers" {
        get "/v1/managers" => group::managers, Read in Group;
        post "/v1/managers" => managers::add, Administer in Group;
        get "/v1/managers/{manager}" => group::manager, Read in Group;
        delete "/v1/managers/{manager}" => managers::remove, Administer in Group;
        post "/v1/managers/{manager}/promote" => managers::promote, Administer in Group;
        post "/v1/leadership" => managers::transfer, Administer in Group;
        get "/v1/measurements" => measurements::show, Read in Group;
        get "/v1/log" => operations::manager_log, Inspect in AllFleets;
        get "/v1/log-level" => operations::log_level, Inspect in Group;
        put "/v1/log-level" => operations::set_log_level, Administer in Group;
        get "/v1/snapshot" => snapshot::save, Administer in AllFleets;
        get "/v1/restore-review" => restore::show, Administer in AllFleets;
        post "/v1/restore-review/confirm" => restore::confirm, Administer in AllFleets;
        get "/v1/budget" => budget::show, Read in Group;
        post "/v1/budget/confirm" => budget::confirm, Administer in Group;
        get "/v1/clock" => clock::show, Read in Group;
        post "/v1/clock/confirm" => clock::confirm, Administer in Group;
        post "/v1/clock/reset" => clock::reset, Administer in Group;
        get "/v1/feature-level" => feature_level::show, Read in Group;
        post "/v1/feature-level" => feature_level::raise, Administer in Group;
        get "/v1/secret" => secret::show, Read in AllFleets;
        post "/v1/secret/rotate" => secret::rotate, Administer in Group;
        get "/v1/keyring" => keyring::show, Read in AllFleets;
        post "/v1/keyring" => keyring::install, Administer in Group;
        delete "/v1/keyring/{key}" => keyring::remove, Administer in Group;
        post "/v1/keyring/{key}/use" => keyring::activate, Administer in Group;
    }
    "Licence" {
        get "/v1/license" => licensing::show, Read in Group;
        put "/v1/license" => licensing::install, Administer in Group;
        delete "/v1/license" => licensing::remove, Administer in Group;
        post "/v1/license/verify" => licensing::check, Read in Group;
    }
}
