//! Parses the modifiers. Each is an object whose only key is the modifier's name.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderName, HeaderValue, StatusCode};
use krakend_template::translate_regex;
use regex::Regex;
use serde_json::{Map, Value};

use self::ModifierError::{Invalid, Unsupported};
use super::{FilterCondition, MartianModifier, ModifierAction, UrlParts};

/// Maximum nesting of modifiers, more than any hand-written configuration needs.
const MAX_DEPTH: usize = 50;

/// Modifiers that KrakenD has and the embedded gateway lacks, besides the verifiers.
const UNSUPPORTED: [&str; 4] = [
    "cookie.Filter",
    "cookie.Modifier",
    "port.Filter",
    "static.Modifier",
];

/// Why modifiers cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum ModifierError {
    /// KrakenD cannot parse the modifiers either, and calls the backend without any of them.
    #[error("{0}")]
    Invalid(String),
    /// The embedded gateway cannot apply the modifiers, but KrakenD may be able to.
    #[error("{0}")]
    Unsupported(String),
}

/// Whether a modifier can apply to requests, to responses, or to both.
#[derive(Clone, Copy)]
struct ModifierScope {
    request: bool,
    response: bool,
}

const BOTH: ModifierScope = ModifierScope {
    request: true,
    response: true,
};
const REQUEST: ModifierScope = ModifierScope {
    request: true,
    response: false,
};
const RESPONSE: ModifierScope = ModifierScope {
    request: false,
    response: true,
};

struct ModifierOptions<'o> {
    name: &'o str,
    members: &'o Map<String, Value>,
    depth: usize,
}

impl MartianModifier {
    pub fn parse(options: &Value) -> Result<Self, ModifierError> {
        parse(options, 0)
    }
}

fn parse(options: &Value, depth: usize) -> Result<MartianModifier, ModifierError> {
    if depth > MAX_DEPTH {
        return Err(Unsupported(
            "the modifiers are nested too deeply".to_owned(),
        ));
    }
    let members = options.as_object().into_iter().flatten();
    let count = members.clone().count();
    let Some((name, inner)) = members.into_iter().next().filter(|_| count == 1) else {
        return Err(Invalid(format!("there must be one modifier, not {count}")));
    };
    let Some(fields) = inner.as_object() else {
        return Err(Invalid(format!("{name:?} must be an object")));
    };
    let options = ModifierOptions {
        name,
        members: fields,
        depth,
    };
    let (supported, action) = options.action()?;
    let (on_request, on_response) = options.scope(supported)?;
    if matches!(action, ModifierAction::Stash(_)) && on_response && !on_request {
        let message = "\"stash.Modifier\" needs the scope \"request\" beside \"response\"";
        return Err(Invalid(message.to_owned()));
    }
    Ok(MartianModifier {
        on_request,
        on_response,
        action,
    })
}

impl ModifierOptions<'_> {
    fn action(&self) -> Result<(ModifierScope, ModifierAction), ModifierError> {
        Ok(match self.name {
            "header.Modifier" => {
                let (name, value) = (self.header("name")?, self.value("value")?);
                match self.text("behavior")? {
                    "" | "replace" => (BOTH, ModifierAction::SetHeader(name, value)),
                    "append" => (BOTH, ModifierAction::AddHeader(name, value)),
                    other => return Err(self.invalid_value("behavior", other)),
                }
            }
            "header.Append" => {
                let (name, value) = (self.header("name")?, self.value("value")?);
                (BOTH, ModifierAction::AddHeader(name, value))
            }
            "header.Copy" => {
                let (from, to) = (self.header("from")?, self.header("to")?);
                (BOTH, ModifierAction::CopyHeader { from, to })
            }
            "header.Blacklist" => {
                let names = self.list("names")?.iter();
                let names = names.map(|name| {
                    let name = name.as_str().unwrap_or_default();
                    HeaderName::from_bytes(name.as_bytes())
                        .map_err(|_| self.invalid_value("names", name))
                });
                (
                    BOTH,
                    ModifierAction::DropHeaders(names.collect::<Result<_, _>>()?),
                )
            }
            "header.Id" if self.text("header")?.is_empty() => (
                REQUEST,
                ModifierAction::SetId(HeaderName::from_static("x-krakend-id")),
            ),
            "header.Id" => (REQUEST, ModifierAction::SetId(self.header("header")?)),
            "querystring.Modifier" => {
                let (name, value) = (self.text("name")?, self.text("value")?);
                (
                    REQUEST,
                    ModifierAction::SetQuery(name.to_owned(), value.to_owned()),
                )
            }
            "url.Modifier" | "martianurl.Modifier" => {
                (REQUEST, ModifierAction::SetUrl(self.url()?))
            }
            "port.Modifier" => {
                let port = self.members.get("port").and_then(Value::as_u64);
                let port = port.and_then(|port| u16::try_from(port).ok());
                let port = port.ok_or_else(|| self.invalid_value("port", "no port"))?;
                (REQUEST, ModifierAction::SetPort(port))
            }
            "stash.Modifier" => (BOTH, ModifierAction::Stash(self.header("headerName")?)),
            "body.Modifier" => {
                let text = self.text("body")?;
                let body = BASE64_STANDARD.decode(text);
                let body = body.map_err(|_| {
                    Unsupported(format!("the body of {:?} is not valid base64", self.name))
                })?;
                let content_type = self.value("contentType")?;
                let body = body.into();
                (BOTH, ModifierAction::SetBody { content_type, body })
            }
            "status.Modifier" => {
                let status = self.members.get("statusCode").and_then(Value::as_u64);
                let status = status.and_then(|status| u16::try_from(status).ok());
                let status = status.and_then(|status| StatusCode::from_u16(status).ok());
                let status = status.ok_or_else(|| self.invalid_value("statusCode", "no status"))?;
                (RESPONSE, ModifierAction::SetStatus(status))
            }
            "fifo.Group" => {
                let modifiers = self.list("modifiers")?.iter();
                let modifiers = modifiers.map(|item| parse(item, self.depth + 1));
                (
                    BOTH,
                    ModifierAction::Group(modifiers.collect::<Result<_, _>>()?),
                )
            }
            "priority.Group" => (BOTH, ModifierAction::Group(self.by_priority()?)),
            _ => {
                let condition = self.condition()?;
                let then = parse(self.required("modifier")?, self.depth + 1)?;
                let otherwise = self.members.get("else").map(|it| parse(it, self.depth + 1));
                let otherwise = otherwise.transpose()?.map(Box::new);
                (
                    BOTH,
                    ModifierAction::Filter(condition, Box::new(then), otherwise),
                )
            }
        })
    }

    fn condition(&self) -> Result<FilterCondition, ModifierError> {
        let text = |name| self.text(name).map(str::to_owned);
        Ok(match self.name {
            "header.Filter" => FilterCondition::Header(self.header("name")?, text("value")?),
            "header.RegexFilter" => {
                FilterCondition::HeaderMatches(self.header("header")?, self.regex()?)
            }
            "querystring.Filter" => FilterCondition::Query(text("name")?, text("value")?),
            "url.Filter" => FilterCondition::Url(self.url()?),
            "url.RegexFilter" => FilterCondition::UrlMatches(self.regex()?),
            name if UNSUPPORTED.contains(&name) || name.ends_with(".Verifier") => {
                return Err(Unsupported(format!(
                    "the embedded gateway has no modifier {name:?}; run this fleet on KrakenD"
                )));
            }
            name => return Err(Invalid(format!("there is no modifier {name:?}"))),
        })
    }

    /// Returns the group's modifiers by descending priority. Among equal priorities, the one listed last comes first.
    fn by_priority(&self) -> Result<Vec<MartianModifier>, ModifierError> {
        let modifiers = self.list("modifiers")?.iter().rev().map(|item| {
            let priority = item.get("priority").and_then(Value::as_i64);
            let modifier = item.get("modifier").unwrap_or(&Value::Null);
            Ok((
                priority.unwrap_or_default(),
                parse(modifier, self.depth + 1)?,
            ))
        });
        let mut modifiers: Vec<_> = modifiers.collect::<Result<_, ModifierError>>()?;
        modifiers.sort_by_key(|it| std::cmp::Reverse(it.0));
        Ok(modifiers.into_iter().map(|it| it.1).collect())
    }

    fn scope(&self, supported: ModifierScope) -> Result<(bool, bool), ModifierError> {
        let scope = match self.members.get("scope") {
            None | Some(Value::Null) => return Ok((supported.request, supported.response)),
            Some(_) => self.list("scope")?,
        };
        let (mut request, mut response) = (false, false);
        for item in scope {
            match item.as_str() {
                Some("request") if supported.request => request = true,
                Some("response") if supported.response => response = true,
                _ => {
                    return Err(Invalid(format!(
                        "{:?} cannot have the scope {item}",
                        self.name
                    )));
                }
            }
        }
        Ok((request, response))
    }

    fn url(&self) -> Result<UrlParts, ModifierError> {
        let text = |name| self.text(name).map(str::to_owned);
        Ok(UrlParts {
            scheme: text("scheme")?,
            host: text("host")?,
            path: text("path")?,
            query: text("query")?,
        })
    }

    fn regex(&self) -> Result<Regex, ModifierError> {
        let text = self.text("regex")?;
        Regex::new(&translate_regex(text))
            .map_err(|error| Unsupported(format!("the expression of {:?}: {error}", self.name)))
    }

    fn required(&self, name: &str) -> Result<&Value, ModifierError> {
        let found = self.members.get(name);
        found.ok_or_else(|| Unsupported(format!("{:?} has no {name:?}", self.name)))
    }

    fn text(&self, name: &str) -> Result<&str, ModifierError> {
        match self.members.get(name) {
            None | Some(Value::Null) => Ok(""),
            Some(Value::String(text)) => Ok(text),
            Some(other) => Err(Invalid(
                self.invalid_value(name, &other.to_string()).to_string(),
            )),
        }
    }

    fn list(&self, name: &str) -> Result<&[Value], ModifierError> {
        match self.members.get(name) {
            None | Some(Value::Null) => Ok(&[]),
            Some(Value::Array(items)) => Ok(items),
            Some(other) => Err(Invalid(
                self.invalid_value(name, &other.to_string()).to_string(),
            )),
        }
    }

    fn header(&self, name: &str) -> Result<HeaderName, ModifierError> {
        let text = self.text(name)?;
        HeaderName::from_bytes(text.as_bytes()).map_err(|_| self.invalid_value(name, text))
    }

    fn value(&self, name: &str) -> Result<HeaderValue, ModifierError> {
        let text = self.text(name)?;
        HeaderValue::from_str(text).map_err(|_| self.invalid_value(name, text))
    }

    fn invalid_value(&self, name: &str, value: &str) -> ModifierError {
        Unsupported(format!("{name:?} of {:?} cannot be {value}", self.name))
    }
}
