//! The invented company: its teams, their endpoints, and its customers.

use serde_json::{Value, json};

pub const STAGING: &str = "staging";
pub const PRODUCTION: &str = "production";
/// The resources of a team that clients call. Nobody calls its last one.
const CALLED_RESOURCES: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Anybody reads, and writing needs an API key.
    Public,
    ApiKey,
    Token,
}

#[derive(Debug)]
pub struct Team {
    pub name: &'static str,
    pub access: Access,
    resources: [&'static str; 6],
}

#[rustfmt::skip]
pub static TEAMS: [Team; 5] = [
    Team { name: "orders", access: Access::ApiKey, resources: ["carts", "checkouts", "purchases", "returns", "gift-cards", "wish-lists"] },
    Team { name: "payments", access: Access::ApiKey, resources: ["charges", "refunds", "payment-methods", "payouts", "chargeback-disputes", "vouchers"] },
    Team { name: "catalog", access: Access::Public, resources: ["products", "categories", "prices", "reviews", "recommendations", "print-editions"] },
    Team { name: "accounts", access: Access::Token, resources: ["customers", "addresses", "sessions", "consents", "loyalty-points", "newsletters"] },
    Team { name: "shipping", access: Access::ApiKey, resources: ["shipments", "tracking-events", "labels", "delivery-estimates", "pickup-points", "fax-notices"] },
];

const CUSTOMER_STEMS: [&str; 10] = [
    "alder", "birch", "cedar", "hazel", "juniper", "larch", "maple", "rowan", "spruce", "willow",
];
const CUSTOMER_TRADES: [&str; 4] = ["retail", "logistics", "marketplace", "mobile-app"];

#[derive(Clone, Debug)]
pub struct Endpoint {
    pub team: &'static Team,
    pub method: &'static str,
    pub path: String,
    pub is_called: bool,
}

#[derive(Clone, Debug)]
pub struct Customer {
    pub name: String,
    pub key: String,
    /// Only this plan may write.
    pub is_gold: bool,
}

impl Team {
    /// The variable that holds the address of its service in each fleet.
    pub fn host_variable(&self) -> String {
        format!("{}_HOST", self.name.to_uppercase())
    }

    pub fn endpoints(&'static self) -> Vec<Endpoint> {
        let operations = [
            ("GET", ""),
            ("GET", "/{id}"),
            ("POST", ""),
            ("PUT", "/{id}"),
            ("DELETE", "/{id}"),
        ];
        let mut endpoints = Vec::new();
        for (index, resource) in self.resources.iter().enumerate() {
            for (method, suffix) in operations {
                endpoints.push(Endpoint {
                    team: self,
                    method,
                    path: format!("/{}/v1/{resource}{suffix}", self.name),
                    is_called: index < CALLED_RESOURCES && (index, method) != (0, "DELETE"),
                });
            }
        }
        endpoints
    }
}

impl Endpoint {
    pub fn access(&self) -> Access {
        match self.team.access {
            Access::Public if self.method != "GET" => Access::ApiKey,
            access => access,
        }
    }

    pub fn definition(&self) -> Value {
        let roles: &[&str] = if self.method == "GET" {
            &["standard", "gold"]
        } else {
            &["gold"]
        };
        let checks = match self.access() {
            Access::Public => json!({"qos/ratelimit/router": {"max_rate": 500}}),
            Access::ApiKey => json!({"auth/api-keys": {"roles": roles}}),
            Access::Token => json!({"auth/validator": {
                "alg": "HS256", "jwk_url": "${IDENTITY_HOST}/keys", "cache": true, "disable_jwk_security": true,
            }}),
        };
        json!({
            "endpoint": self.path,
            "method": self.method,
            "extra_config": checks,
            "backend": [{
                "host": [format!("${{{}}}", self.team.host_variable())],
                "url_pattern": self.path[self.team.name.len() + 1..],
            }],
        })
    }
}

/// The platform's part, with two endpoints that nobody calls.
pub fn platform_document(timeout: &str) -> Value {
    let endpoint = |path: &str| json!({"endpoint": path, "backend": [{"host": ["${IDENTITY_HOST}"], "url_pattern": path}]});
    json!({
        "version": 3,
        "name": "Shop API",
        "timeout": timeout,
        "extra_config": {"auth/api-keys": {"propagate_name": "X-Customer"}},
        "endpoints": [endpoint("/v0/ping"), endpoint("/v0/service-status")],
    })
}

/// The first one is the busiest.
pub fn customers() -> Vec<Customer> {
    let mut customers = Vec::new();
    for trade in CUSTOMER_TRADES {
        for stem in CUSTOMER_STEMS.iter().rev() {
            customers.push(Customer {
                name: format!("{stem}-{trade}"),
                key: uuid::Uuid::new_v4().to_string(),
                is_gold: customers.len() % 4 != 3,
            });
        }
    }
    customers
}
