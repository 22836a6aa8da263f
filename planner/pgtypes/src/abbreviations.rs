//! Abbreviations of time zones at the end of a literal (`12:00 PST`), with their seconds east of UTC. This is the
//! default set of PostgreSQL 15 (`timezone_abbreviations`), sorted for binary search. An abbreviation whose meaning has
//! changed over time is also a [`DynamicAbbreviation`].

use meridian_proto::zone::{TimeZone, ZoneRules};

/// An abbreviation whose offset follows the history of its zone, as `MSK` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DynamicAbbreviation {
    name: &'static str,
    zone: ZoneRules,
    /// The offset for a time without a date.
    pub today_east_s: i32,
}

impl DynamicAbbreviation {
    #[must_use]
    pub fn find(abbreviation: &str) -> Option<Self> {
        let (name, zone) = SHIFTING.iter().find(|(name, _)| name.eq_ignore_ascii_case(abbreviation))?;
        Some(Self { name, zone: ZoneRules::parse(zone)?, today_east_s: offset_of(name)? })
    }

    /// Seconds east of UTC at a moment. During summer time the abbreviation keeps the offset of the winter before.
    #[must_use]
    pub fn offset_s_at(self, utc_s: i64) -> i32 {
        const MONTH_S: i64 = 30 * 86_400;
        let is_in_use = |at: &i64| self.zone.abbreviation_at(*at).eq_ignore_ascii_case(self.name);
        self.zone.offset_s_at((0..24).map(|months| utc_s - months * MONTH_S).find(is_in_use).unwrap_or(utc_s))
    }

    #[must_use]
    pub fn offset_s_at_local(self, local_s: i64) -> i32 {
        self.offset_s_at(local_s - i64::from(self.zone.offset_s_at_local(local_s)))
    }
}

/// Parses a zone at the end of a date literal. Unlike `SET TIME ZONE`, this accepts abbreviations.
#[must_use]
pub(crate) fn zone_in_literal(text: &str) -> Option<TimeZone> {
    offset_of(&text.to_ascii_lowercase()).map(TimeZone::fixed).or_else(|| TimeZone::of_name(text))
}

/// Seconds east of UTC for an abbreviation in lower case.
#[must_use]
pub(crate) fn offset_of(abbreviation: &str) -> Option<i32> {
    let place = ABBREVIATIONS.binary_search_by_key(&abbreviation, |(name, _)| name).ok()?;
    Some(ABBREVIATIONS[place].1)
}

#[rustfmt::skip]
const SHIFTING: &[(&str, &str)] = &[
    ("amst", "Asia/Yerevan"), ("anast", "Asia/Anadyr"), ("anat", "Asia/Anadyr"),
    ("arst", "America/Argentina/Buenos_Aires"), ("art", "America/Argentina/Buenos_Aires"), ("azst", "Asia/Baku"),
    ("azt", "Asia/Baku"), ("ckt", "Pacific/Rarotonga"), ("clt", "America/Santiago"), ("davt", "Antarctica/Davis"),
    ("easst", "Pacific/Easter"), ("east", "Pacific/Easter"), ("fkst", "Atlantic/Stanley"),
    ("fkt", "Atlantic/Stanley"), ("gest", "Asia/Tbilisi"), ("get", "Asia/Tbilisi"), ("gyt", "America/Guyana"),
    ("iot", "Indian/Chagos"), ("irkst", "Asia/Irkutsk"), ("irkt", "Asia/Irkutsk"), ("kgt", "Asia/Bishkek"),
    ("kost", "Pacific/Kosrae"), ("krast", "Asia/Krasnoyarsk"), ("krat", "Asia/Krasnoyarsk"),
    ("lhdt", "Australia/Lord_Howe"), ("lint", "Pacific/Kiritimati"), ("lkt", "Asia/Colombo"),
    ("magst", "Asia/Magadan"), ("magt", "Asia/Magadan"), ("mawt", "Antarctica/Mawson"), ("msk", "Europe/Moscow"),
    ("novst", "Asia/Novosibirsk"), ("novt", "Asia/Novosibirsk"), ("nut", "Pacific/Niue"), ("omsst", "Asia/Omsk"),
    ("omst", "Asia/Omsk"), ("petst", "Asia/Kamchatka"), ("pett", "Asia/Kamchatka"), ("pyt", "America/Asuncion"),
    ("sgt", "Asia/Singapore"), ("tkt", "Pacific/Fakaofo"), ("tmt", "Asia/Ashgabat"), ("ulat", "Asia/Ulaanbaatar"),
    ("vet", "America/Caracas"), ("vlast", "Asia/Vladivostok"), ("vlat", "Asia/Vladivostok"),
    ("volt", "Europe/Volgograd"), ("yakst", "Asia/Yakutsk"), ("yakt", "Asia/Yakutsk"), ("yekt", "Asia/Yekaterinburg"),
];

#[rustfmt::skip]
const ABBREVIATIONS: &[(&str, i32)] = &[
    ("acdt", 37_800), ("acsst", 37_800), ("acst", 34_200), ("act", -18_000), ("acwst", 31_500), ("adt", -10_800),
    ("aedt", 39_600), ("aesst", 39_600), ("aest", 36_000), ("aft", 16_200), ("akdt", -28_800), ("akst", -32_400),
    ("almst", 25_200), ("almt", 21_600), ("amst", 14_400), ("amt", -14_400), ("anast", 43_200), ("anat", 43_200),
    ("arst", -10_800), ("art", -10_800), ("ast", -14_400), ("awsst", 32_400), ("awst", 28_800), ("azost", 0),
    ("azot", -3600), ("azst", 14_400), ("azt", 14_400), ("bdst", 7200), ("bdt", 21_600), ("bnt", 28_800),
    ("bort", 28_800), ("bot", -14_400), ("bra", -10_800), ("brst", -7200), ("brt", -10_800), ("bst", 3600),
    ("btt", 21_600), ("cadt", 37_800), ("cast", 34_200), ("cct", 28_800), ("cdt", -18_000), ("cest", 7200),
    ("cet", 3600), ("cetdst", 7200), ("chadt", 49_500), ("chast", 45_900), ("chut", 36_000), ("ckt", -36_000),
    ("clst", -10_800), ("clt", -10_800), ("cot", -18_000), ("cst", -21_600), ("cxt", 25_200), ("davt", 25_200),
    ("ddut", 36_000), ("easst", -18_000), ("east", -18_000), ("eat", 10_800), ("edt", -14_400), ("eest", 10_800),
    ("eet", 7200), ("eetdst", 10_800), ("egst", 0), ("egt", -3600), ("est", -18_000), ("fet", 10_800),
    ("fjst", 46_800), ("fjt", 43_200), ("fkst", -10_800), ("fkt", -10_800), ("fnst", -3600), ("fnt", -7200),
    ("galt", -21_600), ("gamt", -32_400), ("gest", 14_400), ("get", 14_400), ("gft", -10_800), ("gilt", 43_200),
    ("gmt", 0), ("gyt", -14_400), ("hkt", 28_800), ("hst", -36_000), ("ict", 25_200), ("idt", 10_800),
    ("iot", 21_600), ("irkst", 28_800), ("irkt", 28_800), ("irt", 12_600), ("ist", 7200), ("jayt", 32_400),
    ("jst", 32_400), ("kdt", 36_000), ("kgst", 21_600), ("kgt", 21_600), ("kost", 39_600), ("krast", 25_200),
    ("krat", 25_200), ("kst", 32_400), ("lhdt", 39_600), ("lhst", 37_800), ("ligt", 36_000), ("lint", 50_400),
    ("lkt", 19_800), ("magst", 39_600), ("magt", 39_600), ("mart", -34_200), ("mawt", 18_000), ("mdt", -21_600),
    ("mest", 7200), ("mesz", 7200), ("met", 3600), ("metdst", 7200), ("mez", 3600), ("mht", 43_200),
    ("mmt", 23_400), ("mpt", 36_000), ("msd", 14_400), ("msk", 10_800), ("mst", -25_200), ("must", 18_000),
    ("mut", 14_400), ("mvt", 18_000), ("myt", 28_800), ("ndt", -9000), ("nft", -12_600), ("novst", 25_200),
    ("novt", 25_200), ("npt", 20_700), ("nst", -12_600), ("nut", -39_600), ("nzdt", 46_800), ("nzst", 43_200),
    ("nzt", 43_200), ("omsst", 21_600), ("omst", 21_600), ("pdt", -25_200), ("pet", -18_000), ("petst", 43_200),
    ("pett", 43_200), ("pgt", 36_000), ("pht", 28_800), ("pkst", 21_600), ("pkt", 18_000), ("pmdt", -7200),
    ("pmst", -10_800), ("pont", 39_600), ("pst", -28_800), ("pwt", 32_400), ("pyst", -10_800), ("pyt", -10_800),
    ("ret", 14_400), ("sadt", 37_800), ("sast", 7200), ("sct", 14_400), ("sgt", 28_800), ("taht", -36_000),
    ("tft", 18_000), ("tjt", 18_000), ("tkt", 46_800), ("tmt", 18_000), ("tot", 46_800), ("trut", 36_000),
    ("tvt", 43_200), ("uct", 0), ("ulast", 32_400), ("ulat", 28_800), ("ut", 0), ("utc", 0), ("uyst", -7200),
    ("uyt", -10_800), ("uzst", 21_600), ("uzt", 18_000), ("vet", -14_400), ("vlast", 36_000), ("vlat", 36_000),
    ("volt", 10_800), ("vut", 39_600), ("wadt", 28_800), ("wakt", 43_200), ("wast", 25_200), ("wat", 3600),
    ("wdt", 32_400), ("wet", 0), ("wetdst", 3600), ("wft", 43_200), ("wgst", -7200), ("wgt", -10_800),
    ("xjt", 21_600), ("yakst", 32_400), ("yakt", 32_400), ("yapt", 36_000), ("yekst", 21_600), ("yekt", 18_000),
    ("z", 0), ("zulu", 0),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abbreviations_are_sorted() {
        assert!(ABBREVIATIONS.is_sorted_by(|a, b| a.0 < b.0));
        assert_eq!(offset_of("pst"), Some(-28_800));
        assert_eq!(offset_of("xyz"), None);
    }
}
