//! CEL's types, and the signatures of its standard library as KrakenD's checker has them.

use std::fmt;

use cel::common::ast::operators::{
    ADD, CONDITIONAL, DIVIDE, EQUALS, GREATER, GREATER_EQUALS, IN, INDEX, LESS, LESS_EQUALS,
    LOGICAL_AND, LOGICAL_NOT, LOGICAL_OR, MODULO, MULTIPLY, NEGATE, NOT_EQUALS, NOT_STRICTLY_FALSE,
    SUBSTRACT,
};

use self::CelType::{Bool, Bytes, Double, Duration, Int, Text, Timestamp, Uint};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CelType {
    Null,
    Bool,
    Int,
    Uint,
    Double,
    Text,
    Bytes,
    Timestamp,
    Duration,
    Type,
    List(Box<CelType>),
    Map(Box<CelType>, Box<CelType>),
    /// A value whose type is known only when the rule runs.
    Dynamic(ValueSource),
    /// The item of an empty list or map, which takes the type of whatever it meets.
    Unbound,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueSource {
    Response,
    Token,
    Other,
}

pub(super) const DYNAMIC: CelType = CelType::Dynamic(ValueSource::Other);

const DURATION_PARTS: [&str; 4] = ["getHours", "getMilliseconds", "getMinutes", "getSeconds"];
const DATE_PARTS: [&str; 6] = [
    "getDate",
    "getDayOfMonth",
    "getDayOfWeek",
    "getDayOfYear",
    "getFullYear",
    "getMonth",
];

impl CelType {
    pub fn list(item: Self) -> Self {
        Self::List(Box::new(item))
    }

    pub fn map(key: Self, value: Self) -> Self {
        Self::Map(Box::new(key), Box::new(value))
    }

    /// The type that covers both, or `None` if no value can have both.
    pub fn unify(&self, other: &Self) -> Option<Self> {
        Some(match (self, other) {
            (Self::Unbound, known) | (known, Self::Unbound) => known.clone(),
            (Self::Dynamic(ValueSource::Other), dynamic @ Self::Dynamic(_))
            | (dynamic @ Self::Dynamic(_), _)
            | (_, dynamic @ Self::Dynamic(_)) => dynamic.clone(),
            (Self::List(own), Self::List(other)) => Self::list(own.unify(other)?),
            (Self::Map(key, value), Self::Map(other_key, other_value)) => {
                Self::map(key.unify(other_key)?, value.unify(other_value)?)
            }
            (Self::Null, time @ (Timestamp | Duration))
            | (time @ (Timestamp | Duration), Self::Null) => time.clone(),
            _ if self == other => self.clone(),
            _ => return None,
        })
    }

    /// The type itself, or that of its innermost items.
    pub fn innermost(&self) -> &Self {
        match self {
            Self::List(item) | Self::Map(_, item) => item.innermost(),
            scalar => scalar,
        }
    }

    pub fn is_number(&self) -> bool {
        matches!(self, Int | Uint | Double)
    }

    pub fn is_open(&self) -> bool {
        matches!(self, Self::Dynamic(_) | Self::Unbound)
    }

    /// The type of the values that a macro or `in` goes through.
    pub fn element(&self) -> Option<Self> {
        match self {
            Self::List(element) | Self::Map(element, _) => Some((**element).clone()),
            open => open.is_open().then(|| open.clone()),
        }
    }
}

impl fmt::Display for CelType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::List(item) => return write!(f, "list({item})"),
            Self::Map(key, value) => return write!(f, "map({key}, {value})"),
            Self::Null => "null",
            Bool => "bool",
            Int => "int",
            Uint => "uint",
            Double => "double",
            Text => "string",
            Bytes => "bytes",
            Timestamp => "timestamp",
            Duration => "duration",
            Self::Type => "type",
            Self::Dynamic(_) | Self::Unbound => "dyn",
        })
    }
}

/// The result of a call, or `None` if no overload takes these operands. A method's target is the first.
pub(super) fn call_result(name: &str, is_method: bool, operands: &[CelType]) -> Option<CelType> {
    match (name, operands) {
        (EQUALS | NOT_EQUALS, [left, right]) => left.unify(right).map(|_| Bool),
        (IN, [value, container]) => value.unify(&container.element()?).map(|_| Bool),
        (CONDITIONAL, [condition, then, otherwise]) => {
            condition.unify(&Bool).and(then.unify(otherwise))
        }
        (INDEX, [CelType::List(item), index]) => index.unify(&Int).map(|_| (**item).clone()),
        (INDEX, [CelType::Map(key, value), index]) => index.unify(key).map(|_| (**value).clone()),
        (INDEX, [container, _]) => container.is_open().then(|| container.clone()),
        (ADD, [list @ CelType::List(_), other] | [other, list @ CelType::List(_)]) => {
            list.unify(other)
        }
        ("size", [CelType::List(_) | CelType::Map(..)]) => Some(Int),
        ("type", [_]) if !is_method => Some(CelType::Type),
        ("dyn", [dynamic @ CelType::Dynamic(_)]) if !is_method => Some(dynamic.clone()),
        ("dyn", [_]) if !is_method => Some(DYNAMIC),
        _ => {
            let fits = |overload: &&Overload| {
                let mut pairs = overload.parameters.iter().zip(operands);
                overload.parameters.len() == operands.len()
                    && pairs.all(|(parameter, operand)| parameter.unify(operand).is_some())
            };
            let all = overloads(name, is_method);
            let mut results = all.iter().filter(fits).map(|overload| &overload.result);
            let first = results.next()?;
            if results.all(|result| result == first) {
                return Some(first.clone());
            }
            let source = operands.iter().find(|operand| operand.is_open());
            Some(source.cloned().unwrap_or(DYNAMIC))
        }
    }
}

struct Overload {
    parameters: Vec<CelType>,
    result: CelType,
}

fn overloads(name: &str, is_method: bool) -> Vec<Overload> {
    let overload = |parameters: &[CelType], result| Overload {
        parameters: parameters.to_vec(),
        result,
    };
    let each = |types: &[CelType], make: &dyn Fn(CelType) -> Overload| {
        Vec::from_iter(types.iter().cloned().map(make))
    };
    let binary = |types: &[CelType]| each(types, &|own| overload(&[own.clone(), own.clone()], own));
    let unary =
        |types: &[CelType], result: CelType| each(types, &|own| overload(&[own], result.clone()));
    let mut all = match (name, is_method) {
        (LOGICAL_AND | LOGICAL_OR, _) => binary(&[Bool]),
        (LOGICAL_NOT | NOT_STRICTLY_FALSE, _) => unary(&[Bool], Bool),
        (LESS | LESS_EQUALS | GREATER | GREATER_EQUALS, _) => each(
            &[Bool, Int, Uint, Double, Text, Bytes, Timestamp, Duration],
            &|own| overload(&[own.clone(), own], Bool),
        ),
        (ADD, _) => binary(&[Int, Uint, Double, Text, Bytes, Duration]),
        (SUBSTRACT, _) => binary(&[Int, Uint, Double, Duration]),
        (MULTIPLY | DIVIDE, _) => binary(&[Int, Uint, Double]),
        (MODULO, _) => binary(&[Int, Uint]),
        (NEGATE, _) => vec![overload(&[Int], Int), overload(&[Double], Double)],
        ("size", _) => unary(&[Text, Bytes], Int),
        ("matches", _) | ("contains" | "startsWith" | "endsWith", true) => {
            vec![overload(&[Text, Text], Bool)]
        }
        ("bool", false) => unary(&[Bool, Text], Bool),
        ("bytes", false) => unary(&[Bytes, Text], Bytes),
        ("int", false) => unary(&[Int, Uint, Double, Text, Timestamp, Duration], Int),
        ("uint", false) => unary(&[Int, Uint, Double, Text], Uint),
        ("double", false) => unary(&[Int, Uint, Double, Text], Double),
        ("duration", false) => unary(&[Duration, Text], Duration),
        ("timestamp", false) => unary(&[Timestamp, Int, Text], Timestamp),
        ("string", false) => unary(
            &[Bool, Int, Uint, Double, Text, Bytes, Timestamp, Duration],
            Text,
        ),
        (_, true) if DURATION_PARTS.contains(&name) => unary(&[Timestamp, Duration], Int),
        (_, true) if DATE_PARTS.contains(&name) => unary(&[Timestamp], Int),
        _ => return Vec::new(),
    };
    if name == ADD {
        all.push(overload(&[Timestamp, Duration], Timestamp));
        all.push(overload(&[Duration, Timestamp], Timestamp));
    } else if name == SUBSTRACT {
        all.push(overload(&[Timestamp, Duration], Timestamp));
        all.push(overload(&[Timestamp, Timestamp], Duration));
    } else if name.starts_with("get") {
        all.push(overload(&[Timestamp, Text], Int));
    }
    all
}
