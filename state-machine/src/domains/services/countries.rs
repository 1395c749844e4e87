//! Parses countries from an ISO 3166-1 code of two or three letters, or from a name. Unknown names are refused, because one
//! country under two names would count as two.

use crate::base::ids::InvalidId;
use serde::{Deserialize, Serialize};

string_conversions!(Country, Self::new, InvalidId);

/// A country by its code of two letters (ISO 3166-1).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Country(pub(super) [u8; 2]);

impl Country {
    /// Parses a two-letter or three-letter ISO 3166-1 code or an English name, ignoring case.
    pub fn new(text: impl AsRef<str>) -> Result<Self, InvalidId> {
        let (text, wanted) = (text.as_ref(), fold(text.as_ref()));
        let is_code = |code: &&str| code.eq_ignore_ascii_case(&wanted);
        let is_named = |names: &str| names.split('/').any(|name| fold(name) == wanted);
        let rows = || COUNTRIES.split('|').filter_map(|row| Some((row.get(..2)?, row.get(3..6)?, row.get(7..)?)));
        // Try codes first: programs write codes, and matching names is slower.
        let found = match wanted.len() {
            2 => rows().find(|(code, ..)| is_code(code)),
            3 => rows().find(|(_, code, _)| is_code(code)),
            _ => None,
        };
        match found.or_else(|| rows().find(|(.., names)| is_named(names))) {
            Some((code, ..)) => Ok(Self(code.as_bytes().try_into().expect("a code has two letters"))),
            None => Err(InvalidId::new("country", text, "use a code such as US or DE, or the English name")),
        }
    }

    /// The two-letter code in upper case.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("only letters are let in")
    }
}

format_as_str!(Display for Country, pad);
format_as_str!(Debug for Country, write_str);

/// Normalizes a name to lower-case letters and digits without accents, so that `Québec` and `QUEBEC` compare equal.
pub(super) fn fold(text: &str) -> String {
    let plain = |char: char| match char {
        'à'..='å' | 'ā' => 'a',
        'ç' => 'c',
        'è'..='ë' | 'ē' => 'e',
        'ì'..='ï' => 'i',
        'ñ' => 'n',
        'ò'..='ö' | 'ø' | 'ō' => 'o',
        'ù'..='ü' | 'ū' => 'u',
        other => other,
    };
    text.chars().flat_map(char::to_lowercase).map(plain).filter(char::is_ascii_alphanumeric).collect()
}

/// Both codes and the names of each country, from ISO 3166-1, and Kosovo as address databases write it.
const COUNTRIES: &str = "\
    AD AND Andorra|AE ARE United Arab Emirates/UAE|AF AFG Afghanistan|AG ATG Antigua and Barbuda|AI AIA Anguilla|\
    AL ALB Albania|AM ARM Armenia|AO AGO Angola|AQ ATA Antarctica|AR ARG Argentina|AS ASM American Samoa|\
    AT AUT Austria/Österreich|AU AUS Australia|AW ABW Aruba|AX ALA Aland Islands|AZ AZE Azerbaijan|\
    BA BIH Bosnia and Herzegovina|BB BRB Barbados|BD BGD Bangladesh|BE BEL Belgium|BF BFA Burkina Faso|\
    BG BGR Bulgaria|BH BHR Bahrain|BI BDI Burundi|BJ BEN Benin|BL BLM Saint Barthelemy|BM BMU Bermuda|BN BRN Brunei|\
    BO BOL Bolivia|BQ BES Bonaire/Caribbean Netherlands|BR BRA Brazil/Brasil|BS BHS Bahamas/The Bahamas|\
    BT BTN Bhutan|BV BVT Bouvet Island|BW BWA Botswana|BY BLR Belarus|BZ BLZ Belize|CA CAN Canada|\
    CC CCK Cocos Islands|CD COD DR Congo/Democratic Republic of the Congo/Congo-Kinshasa|\
    CF CAF Central African Republic|CG COG Congo/Republic of the Congo/Congo-Brazzaville|CH CHE Switzerland/Schweiz|\
    CI CIV Ivory Coast/Côte d'Ivoire|CK COK Cook Islands|CL CHL Chile|CM CMR Cameroon|CN CHN China|CO COL Colombia|\
    CR CRI Costa Rica|CU CUB Cuba|CV CPV Cape Verde/Cabo Verde|CW CUW Curacao|CX CXR Christmas Island|CY CYP Cyprus|\
    CZ CZE Czechia/Czech Republic|DE DEU Germany/Deutschland|DJ DJI Djibouti|DK DNK Denmark|DM DMA Dominica|\
    DO DOM Dominican Republic|DZ DZA Algeria|EC ECU Ecuador|EE EST Estonia|EG EGY Egypt|EH ESH Western Sahara|\
    ER ERI Eritrea|ES ESP Spain/España|ET ETH Ethiopia|FI FIN Finland|FJ FJI Fiji|FK FLK Falkland Islands|\
    FM FSM Micronesia|FO FRO Faroe Islands|FR FRA France|GA GAB Gabon|\
    GB GBR United Kingdom/UK/Great Britain/Britain/England/Scotland/Wales|GD GRD Grenada|GE GEO Georgia|\
    GF GUF French Guiana|GG GGY Guernsey|GH GHA Ghana|GI GIB Gibraltar|GL GRL Greenland|GM GMB Gambia/The Gambia|\
    GN GIN Guinea|GP GLP Guadeloupe|GQ GNQ Equatorial Guinea|GR GRC Greece|GS SGS South Georgia|GT GTM Guatemala|\
    GU GUM Guam|GW GNB Guinea-Bissau|GY GUY Guyana|HK HKG Hong Kong|HM HMD Heard Island and McDonald Islands|\
    HN HND Honduras|HR HRV Croatia|HT HTI Haiti|HU HUN Hungary|ID IDN Indonesia|IE IRL Ireland|IL ISR Israel|\
    IM IMN Isle of Man|IN IND India|IO IOT British Indian Ocean Territory|IQ IRQ Iraq|IR IRN Iran|IS ISL Iceland|\
    IT ITA Italy|JE JEY Jersey|JM JAM Jamaica|JO JOR Jordan|JP JPN Japan/Nippon|KE KEN Kenya|KG KGZ Kyrgyzstan|\
    KH KHM Cambodia|KI KIR Kiribati|KM COM Comoros|KN KNA Saint Kitts and Nevis|KP PRK North Korea|\
    KR KOR South Korea/Korea/Republic of Korea|KW KWT Kuwait|KY CYM Cayman Islands|KZ KAZ Kazakhstan|LA LAO Laos|\
    LB LBN Lebanon|LC LCA Saint Lucia|LI LIE Liechtenstein|LK LKA Sri Lanka|LR LBR Liberia|LS LSO Lesotho|\
    LT LTU Lithuania|LU LUX Luxembourg|LV LVA Latvia|LY LBY Libya|MA MAR Morocco|MC MCO Monaco|MD MDA Moldova|\
    ME MNE Montenegro|MF MAF Saint Martin|MG MDG Madagascar|MH MHL Marshall Islands|\
    MK MKD North Macedonia/Macedonia|ML MLI Mali|MM MMR Myanmar/Burma|MN MNG Mongolia|MO MAC Macao/Macau|\
    MP MNP Northern Mariana Islands|MQ MTQ Martinique|MR MRT Mauritania|MS MSR Montserrat|MT MLT Malta|\
    MU MUS Mauritius|MV MDV Maldives|MW MWI Malawi|MX MEX Mexico|MY MYS Malaysia|MZ MOZ Mozambique|NA NAM Namibia|\
    NC NCL New Caledonia|NE NER Niger|NF NFK Norfolk Island|NG NGA Nigeria|NI NIC Nicaragua|\
    NL NLD Netherlands/The Netherlands/Holland|NO NOR Norway|NP NPL Nepal|NR NRU Nauru|NU NIU Niue|\
    NZ NZL New Zealand|OM OMN Oman|PA PAN Panama|PE PER Peru|PF PYF French Polynesia|PG PNG Papua New Guinea|\
    PH PHL Philippines|PK PAK Pakistan|PL POL Poland|PM SPM Saint Pierre and Miquelon|PN PCN Pitcairn|\
    PR PRI Puerto Rico|PS PSE Palestine|PT PRT Portugal|PW PLW Palau|PY PRY Paraguay|QA QAT Qatar|RE REU Reunion|\
    RO ROU Romania|RS SRB Serbia|RU RUS Russia/Russian Federation|RW RWA Rwanda|SA SAU Saudi Arabia|\
    SB SLB Solomon Islands|SC SYC Seychelles|SD SDN Sudan|SE SWE Sweden|SG SGP Singapore|SH SHN Saint Helena|\
    SI SVN Slovenia|SJ SJM Svalbard and Jan Mayen|SK SVK Slovakia|SL SLE Sierra Leone|SM SMR San Marino|\
    SN SEN Senegal|SO SOM Somalia|SR SUR Suriname|SS SSD South Sudan|ST STP Sao Tome and Principe|\
    SV SLV El Salvador|SX SXM Sint Maarten|SY SYR Syria|SZ SWZ Eswatini/Swaziland|TC TCA Turks and Caicos Islands|\
    TD TCD Chad|TF ATF French Southern Territories|TG TGO Togo|TH THA Thailand|TJ TJK Tajikistan|TK TKL Tokelau|\
    TL TLS Timor-Leste/East Timor|TM TKM Turkmenistan|TN TUN Tunisia|TO TON Tonga|TR TUR Turkey/Türkiye|\
    TT TTO Trinidad and Tobago|TV TUV Tuvalu|TW TWN Taiwan|TZ TZA Tanzania|UA UKR Ukraine|UG UGA Uganda|\
    UM UMI US Minor Outlying Islands|US USA United States/United States of America/America|UY URY Uruguay|\
    UZ UZB Uzbekistan|VA VAT Vatican City/Holy See|VC VCT Saint Vincent and the Grenadines|VE VEN Venezuela|\
    VG VGB British Virgin Islands|VI VIR US Virgin Islands|VN VNM Vietnam/Viet Nam|VU VUT Vanuatu|\
    WF WLF Wallis and Futuna|WS WSM Samoa|XK XKX Kosovo|YE YEM Yemen|YT MYT Mayotte|ZA ZAF South Africa|\
    ZM ZMB Zambia|ZW ZWE Zimbabwe";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_country_is_one_however_it_is_written() {
        for (code, written) in [
            ("US", "us, USA, U.S., United States, united states of america"),
            ("GB", "GB, uk, GBR, Great Britain"),
            ("DE", "de, DEU, Germany, Deutschland"),
            ("CI", "CI, Côte d'Ivoire, COTE D'IVOIRE, ivory coast"),
            ("TR", "Türkiye, turkey"),
        ] {
            for text in written.split(", ") {
                assert_eq!(Country::new(text).map(|country| country.to_string()), Ok(code.to_owned()), "{text}");
            }
        }
        for text in ["", "U", "XX", "Atlantis", "Germny", "💥"] {
            assert!(Country::new(text).is_err(), "{text}");
        }
    }

    #[test]
    fn no_name_means_two_countries() {
        let rows: Vec<&str> = COUNTRIES.split('|').collect();
        for row in &rows {
            for text in [&row[..2], &row[3..6]].into_iter().chain(row[7..].split('/')) {
                assert_eq!(Country::new(text).map(|country| country.to_string()), Ok(row[..2].to_owned()), "{text}");
            }
        }
        assert_eq!(rows.len(), 250);
    }
}
