//! The GET, PUT and DELETE of every kind of resource.

use std::sync::Arc;

use axum::{
    extract::{FromRequestParts, Query, RawPathParams},
    http::{StatusCode, request::Parts},
    response::Response,
};
use krakend_domain::{ClusterState, Edit, EditBatch, Precondition, ResourceKey};
use krakend_raft::StateView;
use serde::Serialize;
use serde_json::{Map, Value};

use super::{Kind, ResourceId, ViewContext, WriteBack};
use crate::http::{
    ApiContext,
    auth::caller::ApiCaller,
    body::parse_json_object,
    handlers::retain::RetainQuery,
    path::parse_fleet_name,
    precondition::{read_preconditions, resource_response},
    problem::ApiError,
    removal,
    resource::{ResourceRead, WriteRequest, fingerprint, not_found},
    server::workers::run_blocking,
    write::CommittedWrite,
};

async fn read_id(parts: &mut Parts) -> Result<ResourceId, ApiError> {
    let parameters = RawPathParams::from_request_parts(parts, &()).await;
    let parameters =
        parameters.map_err(|error| ApiError::bad_request("bad-request", error.body_text()))?;
    let mut id = ResourceId::default();
    for (key, value) in &parameters {
        match key {
            "fleet" => id.fleet = parse_fleet_name(value)?,
            _ => id.name = value.into(),
        }
    }
    Ok(id)
}

async fn view<K: Kind>(context: ViewContext) -> Result<Option<K::View>, ApiError> {
    if K::HAS_SLOW_VIEW {
        return run_blocking(move || K::view(&context)).await;
    }
    Ok(K::view(&context))
}

/// A GET of the resource in the path.
pub struct KindRead {
    id: ResourceId,
    caller: ApiCaller,
    read: ResourceRead,
}

impl FromRequestParts<Arc<ApiContext>> for KindRead {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        api: &Arc<ApiContext>,
    ) -> Result<Self, ApiError> {
        Ok(Self {
            id: read_id(parts).await?,
            caller: ApiCaller::from_request_parts(parts, api).await?,
            read: ResourceRead::from_request_parts(parts, api).await?,
        })
    }
}

impl KindRead {
    pub async fn show<K: Kind>(self) -> Result<Response, ApiError> {
        let resource = K::key(self.id.clone());
        let current = self.read.view(&resource).await?;
        let context = ViewContext {
            api: self.read.api.clone(),
            caller: self.caller,
            state: current.state.clone(),
            id: self.id,
        };
        match view::<K>(context).await? {
            Some(body) => Ok(resource_response(&self.read.api, &current, &resource, body)),
            None => Err(not_found(resource)),
        }
    }
}

/// A PUT or a DELETE of the resource in the path.
pub struct KindWrite {
    id: ResourceId,
    retains: bool,
    request: WriteRequest,
}

/// The outcome of a PUT.
pub struct StoredResource<View> {
    pub resource: ResourceKey,
    pub before: StateView,
    pub after: StateView,
    pub written: CommittedWrite,
    /// `None` if the resource has been removed since.
    pub view: Option<View>,
    api: Arc<ApiContext>,
}

impl<View> StoredResource<View> {
    /// Responds with the resource's ETag, and with what `to_body` makes of its view.
    pub fn respond<Body: Serialize>(self, to_body: impl FnOnce(View) -> Body) -> Response {
        let Some(view) = self.view else {
            return self.written.no_content();
        };
        let response = resource_response(&self.api, &self.after, &self.resource, to_body(view));
        self.written.with_headers(response)
    }
}

impl FromRequestParts<Arc<ApiContext>> for KindWrite {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        api: &Arc<ApiContext>,
    ) -> Result<Self, ApiError> {
        let query = Query::<RetainQuery>::try_from_uri(&parts.uri);
        let query = query.map_err(|error| ApiError::bad_request("bad-query", error.body_text()))?;
        Ok(Self {
            id: read_id(parts).await?,
            retains: query.retain,
            request: WriteRequest::from_request_parts(parts, api).await?,
        })
    }
}

impl KindWrite {
    pub async fn set<K: Kind>(self, body: &[u8]) -> Result<Response, ApiError> {
        Ok(self.store::<K>(body).await?.respond(|view| view))
    }

    pub async fn store<K: Kind>(
        mut self,
        body: &[u8],
    ) -> Result<StoredResource<K::View>, ApiError> {
        let resource = K::key(self.id.clone());
        let shape = format!("an object with the settings of the {resource}");
        let fields: Map<String, Value> = parse_json_object(body, &shape)?;
        let before = self.request.view().await?;
        let state = &before.state;
        let edits = match K::WRITE_BACK {
            Some(form) if fields.contains_key(form.marker) => {
                let sent =
                    parse_json_object(body, &format!("the {resource}, as its GET returns it"))?;
                self.write_back::<K>(state, form, &fields, sent).await?
            }
            _ => {
                let mut spec = parse_json_object(body, &shape)?;
                K::complete(state, &self.id, &mut spec, self.retains);
                vec![K::edit(state, self.id.clone(), spec)?]
            }
        };
        for edit in &edits {
            K::authorize(&mut self.request.caller, state, edit)?;
        }
        let parts = fingerprint("PUT", &resource, body);
        let written = self.commit(&resource, &before, &parts, edits).await?;
        let after = self.request.view_after(&written).await?;
        let context = self.view_context(&after.state);
        Ok(StoredResource {
            view: view::<K>(context).await?,
            resource,
            before,
            after,
            written,
            api: self.request.api,
        })
    }

    pub async fn remove<K: Kind>(mut self) -> Result<Response, ApiError> {
        let resource = K::key(self.id.clone());
        let before = self.request.view().await?;
        let edit = Edit::Remove(resource.clone());
        K::authorize(&mut self.request.caller, &before.state, &edit)?;
        let parts = fingerprint("DELETE", &resource, &[]);
        let written = self.commit(&resource, &before, &parts, vec![edit]).await?;
        Ok(written.no_content())
    }

    fn view_context(&self, state: &ClusterState) -> ViewContext {
        ViewContext {
            api: self.request.api.clone(),
            caller: self.request.caller.clone(),
            state: state.clone(),
            id: self.id.clone(),
        }
    }

    /// Returns the edits that make the resource look like `sent`, which was parsed from `fields`.
    async fn write_back<K: Kind>(
        &self,
        state: &ClusterState,
        form: WriteBack<K::View>,
        fields: &Map<String, Value>,
        sent: K::View,
    ) -> Result<Vec<Edit>, ApiError> {
        let known = serde_json::to_value(&sent).unwrap_or_default();
        if let Some(unknown) = fields.keys().find(|field| known.get(field).is_none()) {
            let detail = format!(
                "unknown field {unknown:.80?}: send either what the GET returns, or only the settings"
            );
            return Err(ApiError::bad_request("malformed", detail));
        }
        if let Some(current) = view::<K>(self.view_context(state)).await? {
            let current = serde_json::to_value(current).unwrap_or_default();
            let mut fixed = form.fixed.iter();
            if let Some(field) = fixed.find(|field| known[**field] != current[**field]) {
                let detail = format!(
                    "`{field}` is not as stored, and what a GET returns cannot change it: read the resource again, or send the body that /v1/openapi.json describes"
                );
                return Err(ApiError::new(
                    StatusCode::CONFLICT,
                    "stale-resource",
                    detail,
                ));
            }
        }
        (form.edits)(state, self.id.clone(), sent)
    }

    async fn commit(
        &self,
        resource: &ResourceKey,
        before: &StateView,
        fingerprint: &[Vec<u8>],
        edits: Vec<Edit>,
    ) -> Result<CommittedWrite, ApiError> {
        let WriteRequest {
            api,
            caller,
            headers,
        } = &self.request;
        for edit in edits.iter().filter(|edit| removal::is_guarded(edit)) {
            let state = before.state.clone();
            let resource = edit.resource();
            let command = edit.command(&caller.name)?;
            let consequences =
                run_blocking(move || removal::review(&state, &resource, command)).await??;
            removal::ensure_confirmed(headers, &consequences)?;
        }
        let mut preconditions = read_preconditions(api, headers, &before.state, resource)?;
        // A member was admitted because of what the resource is now.
        if preconditions.is_empty() && caller.is_team_member() {
            preconditions.push(Precondition::unchanged(&before.state, resource.clone()));
        }
        let batch = EditBatch {
            preconditions,
            edits,
            by: self.request.author(),
            message: String::new(),
        };
        let parts = Vec::from_iter(fingerprint.iter().map(Vec::as_slice));
        Ok(self.request.commit_edits(before, &parts, batch).await?)
    }
}
