//! `token sign-out` and `token combine-rules`.

use krakend_api as api;
use serde_json::json;

use crate::{
    client::{ApiClient, ApiRequest},
    output::{ExitCodeError, OutputFormat},
    table::TextTable,
};

fn format_grants(grants: &[api::ScopedGrant]) -> String {
    Vec::from_iter(grants.iter().map(ToString::to_string)).join("; ")
}

pub async fn sign_out(
    client: &ApiClient,
    person: &str,
    revoke_tokens: bool,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let body = json!({ "person": person, "revoke_tokens": revoke_tokens });
    let response = client
        .request(ApiRequest::post("/v1/sign-outs", &body))
        .await?;
    let result: api::SignOut = serde_json::from_slice(&response)?;
    output.print(&result, |result| format_sign_out(person, result))?;
    if result.revoked || (result.tokens.is_empty() && result.join_tokens.is_empty()) {
        return Ok(());
    }
    Err(ExitCodeError::with_code(
        1,
        format!("{person} still has access"),
    ))
}

fn format_sign_out(person: &str, result: &api::SignOut) -> String {
    let account = result
        .account
        .as_ref()
        .map(|account| format!(" ({account})"));
    let ended = format!(
        "sessions of {person}{} that have ended: {}",
        account.unwrap_or_default(),
        result.ended_sessions
    );
    if result.tokens.is_empty() && result.join_tokens.is_empty() {
        return format!("{ended}\nno tokens are left");
    }
    let mut table = TextTable::new(&["token", "rights", "last used", "id"]);
    for token in &result.tokens {
        let last_used = token.last_used_at.clone().unwrap_or_else(|| "-".into());
        table.add_row([
            token.name.clone(),
            format_grants(&token.grants),
            last_used,
            token.id.clone(),
        ]);
    }
    for id in &result.join_tokens {
        table.add_row(["-", "join token", "-", id].map(String::from));
    }
    let outcome = if result.revoked {
        "these tokens are revoked"
    } else {
        "these tokens still work: replace those that programs need, then add --revoke-tokens"
    };
    format!("{ended}\n\n{table}\n\n{outcome}")
}

pub async fn combine_rules(
    client: &ApiClient,
    enabled: Option<bool>,
    output: OutputFormat,
) -> anyhow::Result<()> {
    const PATH: &str = "/v1/sign-in/rule-combination";
    if let Some(enabled) = enabled {
        let request = ApiRequest {
            method: http::Method::PUT,
            ..ApiRequest::post(PATH, &json!({ "combined": enabled }))
        };
        client.request(request).await?;
    }
    output.print(&client.get(PATH).await?, format_combination)
}

fn format_combination(combination: &api::RuleCombination) -> String {
    if combination.combined {
        return "the rights of all matching rules add up at each sign-in".into();
    }
    let mut parts = vec!["only the matching rules with the highest role count".to_owned()];
    if combination.rules.is_empty() {
        parts.push("nobody would gain anything".into());
    } else {
        let mut table = TextTable::new(&["who matches", "and also", "would gain"]);
        for rule in &combination.rules {
            table.add_row([
                rule.name.clone(),
                rule.outranked_by.join(" or "),
                rule.grant.to_string(),
            ]);
        }
        parts.push(table.to_string());
    }
    if !combination.people.is_empty() {
        let mut table = TextTable::new(&["signed in now", "would gain"]);
        for person in &combination.people {
            table.add_row([person.name.clone(), format_grants(&person.gains)]);
        }
        parts.push(table.to_string());
    }
    parts.push("`token combine-rules true` adds their rights up".into());
    parts.join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::mock_manager;

    #[tokio::test]
    async fn a_sign_out_fails_while_a_token_remains() {
        for (join_tokens, revoked, succeeds) in
            [(0, false, true), (1, false, false), (1, true, true)]
        {
            let response = api::SignOut {
                join_tokens: vec!["id".into(); join_tokens],
                revoked,
                ..api::SignOut::default()
            };
            let (client, _requests) =
                mock_manager(vec![("200 OK", json!(response).to_string())]).await;
            let result = sign_out(&client, "maria", revoked, OutputFormat::Json).await;
            assert_eq!(result.is_ok(), succeeds, "{response:?}");
        }
    }
}
