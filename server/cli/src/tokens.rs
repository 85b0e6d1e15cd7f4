//! `token …`: manages API tokens, and the join tokens with which nodes and managers join.

mod grants;
mod people;

use anyhow::bail;
use clap::Subcommand;
use krakend_api as api;
use krakend_settings::parse_duration;
use serde_json::{Value, json};

use super::{
    api_path::percent_encode,
    client::{ApiClient, ApiRequest, delete},
    default_fleet,
    hint::hint,
    item::{fetch_all, format_fields},
    output::OutputFormat,
    table::{HighlightColour, TableCell, TextTable},
    tables::{or_dash, variant_name},
    watch::WatchArgs,
};

#[derive(Subcommand)]
pub enum TokenCommand {
    /// Create an API token; it is shown only once
    Create {
        /// Name of the token's owner or purpose, as shown in the audit trail
        name: String,
        /// Role of the token: a viewer can read, an operator can also publish and manage nodes, and an admin can do everything
        #[arg(long, default_value = "viewer", value_parser = ["viewer", "operator", "admin"])]
        role: String,
        /// Narrower than a role: check, publish, member (of a team), review or audit. Repeat it to add up grants
        /// and roles, each optionally with its own fleets, for example --grant viewer --grant operator:staging,lab
        #[arg(long, value_name = "KIND[:FLEETS]", value_parser = grants::parse, conflicts_with = "role")]
        grant: Vec<api::ScopedGrant>,
        /// Confine the grants check, publish, member and review to this team [default grant: publish]
        #[arg(long, conflicts_with = "role")]
        team: Option<String>,
        /// How long the token is valid, for example 24h or 30d [default: until revoked]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        ttl: Option<u64>,
        /// The only fleets that the token reads and changes, for example shop,blog [default: all]
        #[arg(long, value_delimiter = ',', value_name = "FLEET")]
        fleets: Vec<String>,
        /// Has no effect: a token with --fleets sees no other fleet
        #[arg(long, requires = "fleets", hide = true)]
        isolated: bool,
        /// Maximum requests per second, per manager [default: no limit]
        #[arg(long, value_name = "N")]
        requests_per_s: Option<u32>,
        /// Maximum concurrent requests, per manager [default: no limit]
        #[arg(long, value_name = "N")]
        concurrent: Option<u32>,
    },
    /// Create a join token for nodes and print it: `… > /etc/krakend/join-token`
    CreateJoin {
        /// Fleet that the nodes join
        #[arg(long, default_value = "default")]
        fleet: String,
        /// How long the token is valid, for example 1h or 7d
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
        ttl: u64,
        /// Maximum number of nodes that may join with the token
        #[arg(long, value_name = "NUMBER", default_value_t = 1)]
        uses: u32,
    },
    /// List API tokens with name, role, fleets, expiry and last use; token values are never shown
    List {
        /// List the short-lived tokens of people and workloads that have signed in, instead of the static ones
        #[arg(long)]
        signed_in: bool,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// List join tokens with creator, purpose and state; token values are never shown
    ListJoin(WatchArgs),
    /// Show an API or join token with its rights and limits; its value is never shown
    Show {
        /// Id from `token list` or `token list-join`, or an API token's unique name
        #[arg(value_name = "TOKEN")]
        token: String,
    },
    /// Make managers of 0.4.0 hide other fleets from every token that is bound to fleets
    #[command(hide = true)]
    IsolateAll {
        /// true [default: show the setting]
        #[arg(value_name = "BOOL", value_parser = clap::builder::BoolishValueParser::new())]
        enabled: Option<bool>,
    },
    /// Show or set whether the rights of several sign-in rules add up, and who gains from that
    CombineRules {
        /// true or false [default: show the setting]
        #[arg(value_name = "BOOL", value_parser = clap::builder::BoolishValueParser::new())]
        enabled: Option<bool>,
    },
    /// End a person's sessions, and list the tokens that the person has made; exits with 1 while any of them works
    SignOut {
        /// The person's name in `token list --signed-in` or the audit trail, the account's subject, or a token's name or id
        person: String,
        /// Also revoke those tokens
        #[arg(long)]
        revoke_tokens: bool,
    },
    /// Revoke an API or join token
    Revoke {
        /// Id from `token list` or `token list-join`, or an API token's unique name
        #[arg(value_name = "TOKEN")]
        token: String,
    },
}

/// Parses `--fleets`. An empty list means all fleets, so a blank value is rejected: an unset shell variable must not grant access
/// to all of them.
fn parse_fleet_scope(arguments: &[String]) -> anyhow::Result<Vec<String>> {
    let fleets = krakend_settings::parse_list(arguments);
    if fleets.is_empty() && !arguments.is_empty() {
        bail!("--fleets names no fleet: name one, or leave the flag out for all fleets");
    }
    Ok(fleets)
}

impl TokenCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::Create {
                name,
                role,
                grant,
                team,
                ttl,
                fleets,
                isolated: _,
                requests_per_s,
                concurrent,
            } => {
                let mut body = json!({
                    "name": name, "role": role, "ttl_s": ttl, "fleets": parse_fleet_scope(&fleets)?,
                    "requests_per_s": requests_per_s, "concurrent": concurrent,
                });
                grants::add_to_request(&mut body, grant, team)?;
                // Without this field, a manager of 0.4.0 would let the token read all fleets.
                if !fleets.is_empty() {
                    body["isolated"] = true.into();
                }
                let created = client
                    .request(ApiRequest::post("/v1/tokens", &body))
                    .await?;
                let created: Value = serde_json::from_slice(&created)?;
                krakend_settings::restrict_stdout_permissions();
                output.print(&created, |created| text_or_dash(&created["token"]))
            }
            Self::Show { token } => show(client, &token, output).await,
            Self::IsolateAll { enabled } => isolate_all(client, enabled, output).await,
            Self::CombineRules { enabled } => people::combine_rules(client, enabled, output).await,
            Self::SignOut {
                person,
                revoke_tokens,
            } => people::sign_out(client, &person, revoke_tokens, output).await,
            Self::CreateJoin { fleet, ttl, uses } => {
                let body = json!({ "fleet": fleet, "ttl_s": ttl, "max_uses": uses });
                let created = client
                    .request(ApiRequest::post("/v1/join-tokens", &body))
                    .await?;
                let created: api::NewJoinToken = serde_json::from_slice(&created)?;
                krakend_settings::restrict_stdout_permissions();
                // The token does not show its fleet, and a profile may have selected it.
                if output == OutputFormat::Table && default_fleet::configured().is_some() {
                    krakend_log::print_stderr!("nodes join fleet {fleet} with this token");
                }
                output.print(&created, |created| created.token.clone())
            }
            Self::List { signed_in, watch } => {
                watch
                    .show(output, || async {
                        let mut list: Value = fetch_all(client, "/v1/tokens", "tokens").await?;
                        if let Some(tokens) = list["tokens"].as_array_mut() {
                            tokens.retain(|token| (token["exchanged"] == true) == signed_in);
                        }
                        output.render(&list, api_token_table)
                    })
                    .await
            }
            Self::ListJoin(watch) => {
                watch
                    .show(output, || async {
                        let list: api::JoinTokenList =
                            fetch_all(client, "/v1/join-tokens", "join_tokens").await?;
                        output.render(&list, join_token_table)
                    })
                    .await
            }
            Self::Revoke { token } => {
                let id = match token.parse::<uuid::Uuid>() {
                    Ok(_) => token.clone(),
                    Err(_) => {
                        id_by_name(&fetch_all(client, "/v1/tokens", "tokens").await?, &token)?
                    }
                };
                delete(client, &format!("/v1/tokens/{}", percent_encode(&id))).await?;
                output.print_confirmation("revoke-token", &id, &format!("{token} is revoked"))
            }
        }
    }
}

async fn isolate_all(
    client: &ApiClient,
    enabled: Option<bool>,
    output: OutputFormat,
) -> anyhow::Result<()> {
    const PATH: &str = "/v1/access-settings";
    if let Some(enabled) = enabled {
        let request = ApiRequest {
            method: http::Method::PUT,
            ..ApiRequest::post(PATH, &json!({ "isolate_fleet_tokens": enabled }))
        };
        client.request(request).await?;
    }
    output.print(
        &client.get(PATH).await?,
        |settings: &api::AccessSettings| {
            if settings.isolate_fleet_tokens {
                "every token that is bound to fleets is isolated".into()
            } else {
                "a token is isolated only if it was created so".into()
            }
        },
    )
}

async fn show(client: &ApiClient, name_or_id: &str, output: OutputFormat) -> anyhow::Result<()> {
    let id = name_or_id.parse::<uuid::Uuid>().map(|id| id.to_string());
    // Join tokens come first, because the admin of one fleet may list only those.
    if let Ok(id) = &id {
        let list: api::JoinTokenList = fetch_all(client, "/v1/join-tokens", "join_tokens").await?;
        if let Some(token) = list.join_tokens.iter().find(|token| token.id == *id) {
            return output.print(token, format_fields);
        }
    }
    let list: Value = fetch_all(client, "/v1/tokens", "tokens").await?;
    let id = id.or_else(|_| id_by_name(&list, name_or_id))?;
    let mut tokens = list["tokens"].as_array().into_iter().flatten();
    let Some(token) = tokens.find(|token| token["id"] == id) else {
        bail!("there is no token {id}; `token list` and `token list-join` list them");
    };
    output.print(token, format_fields)
}

/// Returns the id of the API token called `name`. Fails unless there is exactly one.
fn id_by_name(list: &Value, name: &str) -> anyhow::Result<String> {
    let tokens = || list["tokens"].as_array().into_iter().flatten();
    let found: Vec<_> = tokens().filter(|token| token["name"] == name).collect();
    match found.as_slice() {
        [one] => Ok(text_or_dash(&one["id"])),
        [] => {
            let names: Vec<_> = tokens().filter_map(|it| it["name"].as_str()).collect();
            bail!(
                "there is no API token {name}{}; join tokens go by their ids, see `token list-join`",
                hint(name, names)
            )
        }
        several => bail!(
            "{} API tokens are called {name}: name one by its id, see `token list` and `token list --signed-in`",
            several.len()
        ),
    }
}

fn text_or_dash(value: &Value) -> String {
    value.as_str().unwrap_or("-").to_owned()
}

/// The cells for the rights and the fleets of a token with one role or grant.
fn format_role(token: &Value) -> [String; 2] {
    let rights = match token["grant"].as_str() {
        Some(grant) if token["teams"][0].is_string() => {
            format!("{grant} for team {}", text_or_dash(&token["teams"][0]))
        }
        Some(grant) => format!("{grant} only"),
        None => text_or_dash(&token["role"]),
    };
    let fleets = token["fleets"].as_array().into_iter().flatten();
    let fleets = match Vec::from_iter(fleets.filter_map(Value::as_str)).join(" ") {
        names if names.is_empty() => "all fleets".into(),
        names => names,
    };
    [rights, fleets]
}

fn api_token_table(list: &Value) -> String {
    let mut table = TextTable::new(&[
        "name",
        "role",
        "fleets",
        "expires",
        "last used",
        "created",
        "created by",
        "id",
    ]);
    for token in list["tokens"].as_array().into_iter().flatten() {
        let name = text_or_dash(&token["name"]);
        let grants: Vec<_> = serde_json::from_value(token["grants"].clone()).unwrap_or_default();
        let [rights, fleets] = match api::ScopedGrant::beyond_one_role(&grants) {
            Some(grants) => [grants.join("; "), "as granted".into()],
            None => format_role(token),
        };
        table.add_row([
            name,
            rights,
            fleets,
            text_or_dash(&token["expires_at"]),
            text_or_dash(&token["last_used_at"]),
            text_or_dash(&token["created_at"]),
            text_or_dash(&token["created_by"]),
            text_or_dash(&token["id"]),
        ]);
    }
    table.to_string()
}

fn join_token_table(list: &api::JoinTokenList) -> String {
    if list.join_tokens.is_empty() {
        return "no join tokens; create one with `token create-join`".into();
    }
    let mut table = TextTable::new(&[
        "for",
        "fleet",
        "uses left",
        "until",
        "created by",
        "created",
        "id",
    ]);
    for token in &list.join_tokens {
        // Highlight usable tokens, because those are the ones that matter after a leak.
        let highlight = token.usable.then_some(HighlightColour::Good);
        table.add_row::<TableCell>([
            variant_name(token.role).into(),
            or_dash(token.fleet.clone()).into(),
            format!("{} of {}", token.uses_left, token.max_uses).into(),
            if token.usable || token.uses_left == 0 {
                TableCell::highlighted(token.expires_at.clone(), highlight)
            } else {
                format!("{} (expired)", token.expires_at).into()
            },
            token.created_by.as_str().into(),
            or_dash(token.created_at.clone()).into(),
            token.id.as_str().into(),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_goes_by_its_name_while_no_other_has_it() {
        let token = |name: &str, id: &str| json!({ "name": name, "id": id });
        let list = json!({ "tokens": [token("ci", "1"), token("bob", "2"), token("bob", "3")] });
        assert_eq!(id_by_name(&list, "ci").expect("one"), "1");
        let error = |name| id_by_name(&list, name).expect_err("not one").to_string();
        assert!(error("bob").starts_with("2 API tokens are called bob"));
        assert!(error("cii").contains("did you mean ci?"));
    }
}
