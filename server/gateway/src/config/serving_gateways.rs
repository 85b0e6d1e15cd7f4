//! The gateways that serve a document, as far as they decide whether its protections have an effect.

/// The first KrakenD that rejects dot segments in every parameter, and has `escape_url_params`.
const FIRST_SAFE_URL_RELEASE: [u32; 3] = [3, 0, 8];

/// The default stands for embedded gateways without settings of their own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServingGateways {
    pub has_krakend: bool,
    pub has_community_edition: bool,
    /// Whether a KrakenD is older than 3.0.8.
    pub has_old_krakend: bool,
    /// Whether every node has the setting `trusted_proxies`.
    pub all_name_proxies: bool,
}

/// The gateways on which a protection has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AffectedGateways {
    All,
    Krakend,
    CommunityEdition,
    /// KrakenD before 3.0.8.
    OldKrakend,
}

impl ServingGateways {
    /// `release` is as `krakend version` prints it. An unnumbered build counts as old.
    pub fn add_krakend(&mut self, release: &str, is_enterprise: bool) {
        let numbers = release.trim_prefix('v').split(['.', '-', '+', ' ']);
        let numbers = numbers.map_while(|number| number.parse::<u32>().ok());
        self.has_krakend = true;
        self.has_community_edition |= !is_enterprise;
        self.has_old_krakend |= numbers.lt(FIRST_SAFE_URL_RELEASE);
    }

    pub fn include(self, affected: AffectedGateways) -> bool {
        match affected {
            AffectedGateways::All => true,
            AffectedGateways::Krakend => self.has_krakend,
            AffectedGateways::CommunityEdition => self.has_community_edition,
            AffectedGateways::OldKrakend => self.has_old_krakend,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_their_numbers() {
        for (release, is_old) in [
            ("2.13.8", true),
            ("3.0.7-ee", true),
            ("undefined", true),
            ("3.0.8", false),
            ("v3.0.10", false),
            ("3.1", false),
        ] {
            let mut gateways = ServingGateways::default();
            gateways.add_krakend(release, false);
            assert_eq!(gateways.has_old_krakend, is_old, "{release}");
        }
    }
}
