//! Settings for exporting statistics to InfluxDB.

use std::{path::PathBuf, time::Duration};

use krakend_settings::parse_duration;

use super::{PartialSettings, SettingsError};

/// Where and how often completed minutes of statistics are exported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InfluxSettings {
    /// The write URL, including `precision=ms`.
    pub url: String,
    /// The CA certificates to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
    pub interval: Duration,
}

/// Validates the InfluxDB settings. `None` if `influx_url` is not set.
pub(super) fn resolve(partial: &PartialSettings) -> Result<Option<InfluxSettings>, SettingsError> {
    let invalid = |key, value: &str, reason: &str| SettingsError::Value {
        key,
        value: value.into(),
        reason: reason.into(),
    };
    let Some(configured) = &partial.influx_url else {
        for (key, file) in [
            ("influx_token_file", &partial.influx_token_file),
            ("influx_ca_file", &partial.influx_ca_file),
        ] {
            if let Some(file) = file {
                let file = file.display().to_string();
                return Err(invalid(key, &file, "set `influx_url` as well"));
            }
        }
        return match &partial.influx_every {
            Some(interval) => Err(invalid(
                "influx_every",
                interval,
                "set `influx_url` as well",
            )),
            None => Ok(None),
        };
    };
    let uri: Result<http::Uri, _> = configured.parse();
    let uri = uri.map_err(|error| invalid("influx_url", configured, &error.to_string()))?;
    let scheme = uri.scheme_str().unwrap_or_default();
    if !["http", "https"].contains(&scheme) || uri.host().is_none() {
        let reason = "write https://host:8086/api/v2/write?org=ORG&bucket=BUCKET, or http:// on a network that you trust";
        return Err(invalid("influx_url", configured, reason));
    }
    let query = uri.query().unwrap_or_default();
    let precision = query
        .split('&')
        .find_map(|it| it.strip_prefix("precision="));
    let url = match precision {
        Some("ms") => configured.clone(),
        Some(_) => {
            let reason = "leave `precision` out: times are milliseconds";
            return Err(invalid("influx_url", configured, reason));
        }
        None if query.is_empty() => format!("{}?precision=ms", configured.trim_end_matches('?')),
        None => format!("{configured}&precision=ms"),
    };
    let interval = partial.influx_every.as_deref().unwrap_or("10s");
    let interval_s = parse_duration(interval)
        .map_err(|reason| invalid("influx_every", interval, &reason.to_string()))?;
    if !(1..=3_600).contains(&interval_s) {
        return Err(invalid("influx_every", interval, "use 1s to 1h"));
    }
    Ok(Some(InfluxSettings {
        url,
        ca_file: partial.influx_ca_file.clone(),
        token_file: partial.influx_token_file.clone(),
        interval: Duration::from_secs(interval_s),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partial(text: &str) -> PartialSettings {
        serde_yaml_ng::from_str(text).expect("settings")
    }

    #[test]
    fn the_url_gets_its_precision_and_the_other_settings_require_it() {
        let url = |text: &str| {
            let settings = resolve(&partial(text)).expect("settings");
            settings.expect("an address").url
        };
        assert_eq!(
            url("influx_url: http://i:8086/api/v2/write?org=a&bucket=b"),
            "http://i:8086/api/v2/write?org=a&bucket=b&precision=ms"
        );
        assert_eq!(
            url("influx_url: http://i/write"),
            "http://i/write?precision=ms"
        );
        assert_eq!(
            url("influx_url: https://i/write"),
            "https://i/write?precision=ms"
        );
        assert_eq!(resolve(&partial("name: x")).expect("settings"), None);
        for (text, key) in [
            ("influx_every: 1m", "influx_url"),
            ("influx_token_file: /t", "influx_url"),
            ("influx_ca_file: /t", "influx_url"),
            ("influx_url: ftp://i/write", "https://"),
            ("influx_url: http://i/write?precision=s", "precision"),
            (
                "influx_url: http://i/write\ninflux_every: 0s",
                "influx_every",
            ),
        ] {
            let error = resolve(&partial(text)).expect_err(text);
            assert!(error.to_string().contains(key), "{error}");
        }
    }
}
