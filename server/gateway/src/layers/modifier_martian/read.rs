//! Reads the modifiers, each an object with its name as the only member.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderName, HeaderValue, StatusCode};
use krakend_template::translate_regex;
use regex::Regex;
use serde_json::{Map, Value};

use self::ModifierError::{Invalid, Unsupported};
use super::{Condition, Modifier, Step, UrlParts};

/// Deeper ones are no configuration of a person.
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
    /// KrakenD cannot parse them either, and calls the backend without any of them.
    #[error("{0}")]
    Invalid(String),
    /// KrakenD may apply them.
    #[error("{0}")]
    Unsupported(String),
}

/// What a modifier can change.
#[derive(Clone, Copy)]
struct Able {
    request: bool,
    answer: bool,
}

const BOTH: Able = Able {
    request: true,
    answer: true,
};
const REQUEST: Able = Able {
    request: true,
    answer: false,
};
const ANSWER: Able = Able {
    request: false,
    answer: true,
};

struct Options<'o> {
    name: &'o str,
    all: &'o Map<String, Value>,
    depth: usize,
}

impl Modifier {
    pub fn read(options: &Value) -> Result<Self, ModifierError> {
        read(options, 0)
    }
}

fn read(options: &Value, depth: usize) -> Result<Modifier, ModifierError> {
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
    let Some(all) = inner.as_object() else {
        return Err(Invalid(format!("{name:?} must be an object")));
    };
    let options = Options { name, all, depth };
    let (able, step) = options.step()?;
    let (on_request, on_answer) = options.scope(able)?;
    Ok(Modifier {
        on_request,
        on_answer,
        step,
    })
}

impl Options<'_> {
    fn step(&self) -> Result<(Able, Step), ModifierError> {
        Ok(match self.name {
            "header.Modifier" => {
                let (name, value) = (self.header("name")?, self.value("value")?);
                match self.text("behavior")? {
                    "" | "replace" => (BOTH, Step::SetHeader(name, value)),
                    "append" => (BOTH, Step::AddHeader(name, value)),
                    other => return Err(self.wrong("behavior", other)),
                }
            }
            "header.Append" => {
                let (name, value) = (self.header("name")?, self.value("value")?);
                (BOTH, Step::AddHeader(name, value))
            }
            "header.Copy" => {
                let (from, to) = (self.header("from")?, self.header("to")?);
                (BOTH, Step::CopyHeader { from, to })
            }
            "header.Blacklist" => {
                let names = self.list("names")?.iter();
                let names = names.map(|name| {
                    let name = name.as_str().unwrap_or_default();
                    HeaderName::from_bytes(name.as_bytes()).map_err(|_| self.wrong("names", name))
                });
                (BOTH, Step::DropHeaders(names.collect::<Result<_, _>>()?))
            }
            "header.Id" if self.text("header")?.is_empty() => (
                REQUEST,
                Step::SetId(HeaderName::from_static("x-krakend-id")),
            ),
            "header.Id" => (REQUEST, Step::SetId(self.header("header")?)),
            "querystring.Modifier" => {
                let (name, value) = (self.text("name")?, self.text("value")?);
                (REQUEST, Step::SetQuery(name.to_owned(), value.to_owned()))
            }
            "url.Modifier" | "martianurl.Modifier" => (REQUEST, Step::SetUrl(self.url()?)),
            "port.Modifier" => {
                let port = self.all.get("port").and_then(Value::as_u64);
                let port = port.and_then(|port| u16::try_from(port).ok());
                let port = port.ok_or_else(|| self.wrong("port", "no port"))?;
                (REQUEST, Step::SetPort(port))
            }
            "stash.Modifier" => (REQUEST, Step::Stash(self.header("headerName")?)),
            "body.Modifier" => {
                let text = self.text("body")?;
                let body = BASE64_STANDARD.decode(text);
                let body = body.map_err(|_| {
                    Unsupported(format!("the body of {:?} is not valid base64", self.name))
                })?;
                let content_type = self.value("contentType")?;
                let body = body.into();
                (BOTH, Step::SetBody { content_type, body })
            }
            "status.Modifier" => {
                let status = self.all.get("statusCode").and_then(Value::as_u64);
                let status = status.and_then(|status| u16::try_from(status).ok());
                let status = status.and_then(|status| StatusCode::from_u16(status).ok());
                let status = status.ok_or_else(|| self.wrong("statusCode", "no status"))?;
                (ANSWER, Step::SetStatus(status))
            }
            "fifo.Group" => {
                let all = self.list("modifiers")?.iter();
                let all = all.map(|one| read(one, self.depth + 1));
                (BOTH, Step::Group(all.collect::<Result<_, _>>()?))
            }
            "priority.Group" => (BOTH, Step::Group(self.by_priority()?)),
            _ => {
                let condition = self.condition()?;
                let then = read(self.inner("modifier")?, self.depth + 1)?;
                let otherwise = self.all.get("else").map(|it| read(it, self.depth + 1));
                let otherwise = otherwise.transpose()?.map(Box::new);
                (BOTH, Step::Filter(condition, Box::new(then), otherwise))
            }
        })
    }

    fn condition(&self) -> Result<Condition, ModifierError> {
        let text = |name| self.text(name).map(str::to_owned);
        Ok(match self.name {
            "header.Filter" => Condition::Header(self.header("name")?, text("value")?),
            "header.RegexFilter" => Condition::HeaderMatches(self.header("header")?, self.regex()?),
            "querystring.Filter" => Condition::Query(text("name")?, text("value")?),
            "url.Filter" => Condition::Url(self.url()?),
            "url.RegexFilter" => Condition::UrlMatches(self.regex()?),
            name if UNSUPPORTED.contains(&name) || name.ends_with(".Verifier") => {
                return Err(Unsupported(format!(
                    "the embedded gateway has no modifier {name:?}; run this fleet on KrakenD"
                )));
            }
            name => return Err(Invalid(format!("there is no modifier {name:?}"))),
        })
    }

    /// The highest first; of equal ones the last.
    fn by_priority(&self) -> Result<Vec<Modifier>, ModifierError> {
        let all = self.list("modifiers")?.iter().rev().map(|one| {
            let priority = one.get("priority").and_then(Value::as_i64);
            let modifier = one.get("modifier").unwrap_or(&Value::Null);
            Ok((
                priority.unwrap_or_default(),
                read(modifier, self.depth + 1)?,
            ))
        });
        let mut all: Vec<_> = all.collect::<Result<_, ModifierError>>()?;
        all.sort_by_key(|it| std::cmp::Reverse(it.0));
        Ok(all.into_iter().map(|it| it.1).collect())
    }

    fn scope(&self, able: Able) -> Result<(bool, bool), ModifierError> {
        let scope = match self.all.get("scope") {
            None | Some(Value::Null) => return Ok((able.request, able.answer)),
            Some(_) => self.list("scope")?,
        };
        let (mut request, mut answer) = (false, false);
        for one in scope {
            match one.as_str() {
                Some("request") if able.request => request = true,
                Some("response") if able.answer => answer = true,
                _ => {
                    return Err(Invalid(format!(
                        "{:?} cannot have the scope {one}",
                        self.name
                    )));
                }
            }
        }
        Ok((request, answer))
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

    fn inner(&self, name: &str) -> Result<&Value, ModifierError> {
        let found = self.all.get(name);
        found.ok_or_else(|| Unsupported(format!("{:?} has no {name:?}", self.name)))
    }

    fn text(&self, name: &str) -> Result<&str, ModifierError> {
        match self.all.get(name) {
            None | Some(Value::Null) => Ok(""),
            Some(Value::String(text)) => Ok(text),
            Some(other) => Err(Invalid(self.wrong(name, &other.to_string()).to_string())),
        }
    }

    fn list(&self, name: &str) -> Result<&[Value], ModifierError> {
        match self.all.get(name) {
            None | Some(Value::Null) => Ok(&[]),
            Some(Value::Array(items)) => Ok(items),
            Some(other) => Err(Invalid(self.wrong(name, &other.to_string()).to_string())),
        }
    }

    fn header(&self, name: &str) -> Result<HeaderName, ModifierError> {
        let text = self.text(name)?;
        HeaderName::from_bytes(text.as_bytes()).map_err(|_| self.wrong(name, text))
    }

    fn value(&self, name: &str) -> Result<HeaderValue, ModifierError> {
        let text = self.text(name)?;
        HeaderValue::from_str(text).map_err(|_| self.wrong(name, text))
    }

    fn wrong(&self, name: &str, value: &str) -> ModifierError {
        Unsupported(format!("{name:?} of {:?} cannot be {value}", self.name))
    }
}
