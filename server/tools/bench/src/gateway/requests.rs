//! The requests of a row, as bytes for wrk.

use anyhow::Result;

use super::fixtures::Fixtures;
use super::rows::{ROUTE_COUNT, RequestMix, Row, route_path};

const REPEATED_TOKENS: usize = 1_000;
/// More than two cores verify in the seconds of one round. A round that needs more fails.
const UNIQUE_TOKENS: usize = 100_000;

/// The headers of a browser's `fetch` behind a balancer, apart from its credentials.
const BROWSER_HEADERS: [&str; 16] = [
    "User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/130.0.0.0 Safari/537.36",
    "Accept: application/json, text/plain, */*",
    "Accept-Language: en-GB,en;q=0.9",
    "Accept-Encoding: gzip, deflate, br, zstd",
    "Origin: https://shop.example",
    "Referer: https://shop.example/garden/tables?page=2",
    r#"Sec-Ch-Ua: "Chromium";v="130", "Not?A_Brand";v="99""#,
    "Sec-Ch-Ua-Mobile: ?0",
    r#"Sec-Ch-Ua-Platform: "Linux""#,
    "Sec-Fetch-Dest: empty",
    "Sec-Fetch-Mode: cors",
    "Sec-Fetch-Site: same-site",
    "Priority: u=1, i",
    "X-Request-Id: 77777777-7777-7777-7777-777777777777",
    "X-Forwarded-For: 192.0.2.7",
    "X-Forwarded-Proto: https",
];

pub fn of_row(row: &Row, fixtures: &Fixtures) -> Result<Vec<String>> {
    let path = row.path();
    let bearer = |token: &str| format!("Authorization: Bearer {token}");
    let with_tokens = |count| -> Result<Vec<String>> {
        let tokens = fixtures.rsa.sign_tokens(count)?;
        Ok(tokens
            .iter()
            .map(|token| get(&path, &[bearer(token)]))
            .collect())
    };
    Ok(match row.requests {
        RequestMix::Plain => vec![get(
            &path,
            &[
                bearer(&fixtures.hs256_token),
                "Origin: http://example.com".into(),
            ],
        )],
        RequestMix::Browser => {
            let cookies =
                Vec::from_iter((0..12).map(|index| format!("c{index}={}", "v".repeat(90))));
            let mut headers = Vec::from(BROWSER_HEADERS.map(str::to_owned));
            headers.extend([
                bearer(&"t".repeat(800)),
                format!("Cookie: {}", cookies.join("; ")),
            ]);
            vec![get(&path, &headers)]
        }
        RequestMix::Post20k => {
            let body = std::fs::read_to_string(fixtures.dir.join("20k.json"))?;
            let headers = [
                "Content-Type: application/json".into(),
                format!("Content-Length: {}", body.len()),
            ];
            vec![head("POST", &path, &headers) + &body]
        }
        RequestMix::RepeatedTokens => with_tokens(REPEATED_TOKENS)?,
        RequestMix::UniqueTokens => with_tokens(UNIQUE_TOKENS)?,
        RequestMix::EveryRoute => {
            // A stride, so that neighbouring requests share no branch of the router.
            let indexes = (0..ROUTE_COUNT).map(|turn| turn * 31 % ROUTE_COUNT);
            indexes
                .map(|index| get(&route_path(index, "7"), &[]))
                .collect()
        }
    })
}

pub fn get(path: &str, headers: &[String]) -> String {
    head("GET", path, headers)
}

fn head(method: &str, path: &str, headers: &[String]) -> String {
    let headers = String::from_iter(headers.iter().map(|header| format!("{header}\r\n")));
    format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n")
}

/// The same request as the last of its connection.
pub fn closing(request: &str) -> String {
    request.replacen("\r\n", "\r\nConnection: close\r\n", 1)
}
