//! Reads API keys from CSV. No message quotes the file.

use anyhow::{anyhow, ensure};
use serde_json::{Map, Value};

const COLUMNS: [&str; 5] = ["name", "key", "sha256", "roles", "ttl_s"];

/// Returns the rows as the list that a JSON file would have.
pub(super) fn parse(text: &str) -> anyhow::Result<Value> {
    let unreadable = |error: csv::Error| {
        let line = error.position().map_or(1, csv::Position::line);
        anyhow!(
            "line {line} does not have as many cells as the first: quote a cell that has a comma"
        )
    };
    let mut reader = csv::ReaderBuilder::new()
        .trim(csv::Trim::All)
        .from_reader(text.as_bytes());
    let columns = reader.headers().map_err(unreadable)?;
    let columns = Vec::from_iter(columns.iter().map(str::to_lowercase));
    let known_count = COLUMNS
        .iter()
        .filter(|known| columns.iter().any(|column| column == *known))
        .count();
    ensure!(
        known_count == columns.len(),
        "its first line must name the columns once each, separated by commas: any of {}",
        COLUMNS.join(", ")
    );
    let mut rows = Vec::new();
    for record in reader.records() {
        let record = record.map_err(unreadable)?;
        let mut row = Map::new();
        for (column, cell) in columns
            .iter()
            .zip(&record)
            .filter(|(_, cell)| !cell.is_empty())
        {
            let value = match column.as_str() {
                "roles" => cell.split(',').map(str::trim).collect(),
                _ => cell.into(),
            };
            row.insert(column.clone(), value);
        }
        // Spreadsheets save the rows that were cleared.
        if !row.is_empty() {
            rows.push(Value::Object(row));
        }
    }
    Ok(rows.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rows_are_read_by_their_header_and_no_error_quotes_a_key() {
        let rows = parse("Name, Key,roles\r\nacme,0012,\"gold, user\"\r\n,,\r\nb,s3cret,\r\n");
        let expected = json!([{"name": "acme", "key": "0012", "roles": ["gold", "user"]}, {"name": "b", "key": "s3cret"}]);
        assert_eq!(rows.expect("rows"), expected);
        for (text, cause) in [
            ("acme,s3cret", "first line"),
            ("name;key\nacme;s3cret", "separated by commas"),
            ("key,key\ns3cret,s3cret", "once each"),
            ("name,key\na,b\nacme,s3cret,gold", "line 3"),
        ] {
            let error = parse(text).expect_err(text).to_string();
            assert!(
                error.contains(cause) && !error.contains("s3cret"),
                "{error}"
            );
        }
    }
}
