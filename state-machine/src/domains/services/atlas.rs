//! The built-in power grid data behind [`RegionTable`](super::region::RegionTable).
//!
//! In North America a power region is a NERC region, as defined since 2019. Elsewhere it is a synchronous area: a grid that runs at
//! one frequency and can fail as a whole. Grids that are not known to be independent count as one, because placing two replicas on
//! one grid by mistake is the worse error.
//!
//! The register checks changes against this data, so an edit needs a new rules version. Add spellings in `spelling.rs` instead.

/// The confidence, in permille, in the power grid listed for a country or state, if less than a twentieth of the area
/// is on another grid.
pub(super) const WHOLE: u16 = 950;
/// The confidence, in permille, in the power grid listed for a country or state, if more than four fifths of the area
/// are on that grid.
pub(super) const MOSTLY: u16 = 800;
/// The confidence, in permille, in the power region of a country that the built-in table does not list. The country is
/// assumed to have its own power grid, but may share one with its neighbours.
pub(super) const ALONE: u16 = 700;

/// Each power grid with the countries on it. A country that has a grid to itself is the only one in its row.
pub(super) const GRIDS: &[(&str, &str)] = &[
    (
        "EUROPE",
        "AD AL AT BA BE BG CH CZ DE DZ EE ES FR GG GR HR HU IT JE LI LT LU LV MA MC MD ME MK MT NL PL PT RO RS SI SK \
         SM TN TR UA VA XK",
    ),
    ("NORDIC", "AX FI NO SE"),
    ("BRITAIN", "IM"),
    ("IRELAND", "IE"),
    ("RUSSIA", "AZ BY GE KG KZ MN RU TJ UZ"),
    ("IRAN", "AM IR TM"),
    ("INDIA", "BT IN NP"),
    ("MEKONG", "KH LA TH"),
    ("MALAYA", "SG"),
    ("GULF", "AE BH KW OM QA"),
    ("MASHRIQ", "EG JO LB LY SD SY"),
    ("SAFRICA", "BW CD LS MZ NA SZ ZA ZM ZW"),
    ("SIEPAC", "BZ CR GT HN NI PA SV"),
    ("ANDES", "CO EC"),
    ("PLATA", "AR PY UY"),
    ("CN-SOUTH", "HK MO"),
    ("BR", "BR"),
    ("CY", "CY"),
    ("IL", "IL PS"),
    ("IS", "IS"),
    ("KR", "KR"),
    ("LK", "LK"),
    ("PR", "PR"),
    ("TW", "TW"),
];

/// The countries with several power grids. A row holds a country, a power region (or two, if its states span both), the
/// confidence in that region, and the codes and names of its states. A row without states applies if a device's state
/// is unknown.
pub(super) const STATES: &[(&str, &str, u16, &str)] = &[
    (
        "US",
        "RFC",
        WHOLE,
        "DC District of Columbia/Washington DC, DE Delaware, IN Indiana, MD Maryland, MI Michigan, NJ New Jersey, OH Ohio, \
         PA Pennsylvania, WV West Virginia",
    ),
    (
        "US",
        "SERC",
        WHOLE,
        "AL Alabama, FL Florida, GA Georgia, MS Mississippi, NC North Carolina, SC South Carolina, TN Tennessee",
    ),
    ("US", "SERC", MOSTLY, "AR Arkansas, KY Kentucky, VA Virginia"),
    ("US", "TRE", MOSTLY, "TX Texas"),
    (
        "US",
        "WECC",
        WHOLE,
        "AZ Arizona, CA California, CO Colorado, ID Idaho, MT Montana, NV Nevada, OR Oregon, UT Utah, WA Washington, \
         WY Wyoming",
    ),
    ("US", "WECC", MOSTLY, "NM New Mexico"),
    ("US", "MRO", WHOLE, "IA Iowa, KS Kansas, MN Minnesota, ND North Dakota, NE Nebraska, OK Oklahoma"),
    ("US", "MRO", MOSTLY, "SD South Dakota"),
    (
        "US",
        "NPCC",
        WHOLE,
        "CT Connecticut, MA Massachusetts, ME Maine, NH New Hampshire, NY New York, RI Rhode Island, VT Vermont",
    ),
    ("US", "RFC/SERC", WHOLE, "IL Illinois"),
    ("US", "MRO/RFC", WHOLE, "WI Wisconsin"),
    ("US", "MRO/SERC", WHOLE, "LA Louisiana, MO Missouri"),
    ("US", "ASCC", WHOLE, "AK Alaska"),
    ("US", "HICC", WHOLE, "HI Hawaii"),
    ("US", "PR", WHOLE, "PR Puerto Rico"),
    ("CA", "WECC", WHOLE, "AB Alberta, BC British Columbia"),
    ("CA", "MRO", WHOLE, "MB Manitoba, SK Saskatchewan"),
    ("CA", "NPCC", WHOLE, "NB New Brunswick, NS Nova Scotia, ON Ontario, PE Prince Edward Island, QC Quebec"),
    // Labrador is part of Québec's power grid. The island of Newfoundland is connected only by direct current.
    ("CA", "NEWFOUND/NPCC", WHOLE, "NL Newfoundland and Labrador/Newfoundland/Labrador"),
    ("CA", "YUKON", WHOLE, "YT Yukon"),
    ("CA", "CA-NORTH", ALONE, "NT Northwest Territories, NU Nunavut"),
    ("MX", "SIEPAC", WHOLE, ""),
    ("MX", "WECC", WHOLE, "BCN Baja California/Baja California Norte/BC"),
    ("MX", "MX-BCS", WHOLE, "BCS Baja California Sur"),
    ("DK", "EUROPE/NORDIC", WHOLE, ""),
    (
        "DK",
        "EUROPE",
        WHOLE,
        "81 Nordjylland/North Denmark/North Jutland, 82 Midtjylland/Central Jutland/Central Denmark, \
         83 Syddanmark/South Denmark/Southern Denmark",
    ),
    ("DK", "NORDIC", WHOLE, "84 Hovedstaden/Capital Region/Copenhagen, 85 Sjælland/Sjaelland/Zealand"),
    ("GB", "BRITAIN", WHOLE, ""),
    ("GB", "BRITAIN", WHOLE, "ENG England, SCT Scotland, WLS Wales"),
    ("GB", "IRELAND", WHOLE, "NIR Northern Ireland"),
    ("JP", "JP-EAST/JP-WEST", MOSTLY, ""),
    (
        "JP",
        "JP-EAST",
        WHOLE,
        "02 Aomori, 03 Iwate, 04 Miyagi, 05 Akita, 06 Yamagata, 07 Fukushima, 08 Ibaraki, 09 Tochigi, 10 Gunma/Gumma, \
         11 Saitama, 12 Chiba, 13 Tokyo, 14 Kanagawa, 15 Niigata, 19 Yamanashi",
    ),
    ("JP", "JP-EAST/JP-WEST", WHOLE, "20 Nagano, 22 Shizuoka"),
    (
        "JP",
        "JP-WEST",
        WHOLE,
        "16 Toyama, 17 Ishikawa, 18 Fukui, 21 Gifu, 23 Aichi, 24 Mie, 25 Shiga, 26 Kyoto, 27 Osaka, 28 Hyogo, 29 Nara, \
         30 Wakayama, 31 Tottori, 32 Shimane, 33 Okayama, 34 Hiroshima, 35 Yamaguchi, 36 Tokushima, 37 Kagawa, 38 Ehime, \
         39 Kochi, 40 Fukuoka, 41 Saga, 42 Nagasaki, 43 Kumamoto, 44 Oita, 45 Miyazaki, 46 Kagoshima",
    ),
    ("JP", "HOKKAIDO", WHOLE, "01 Hokkaido"),
    ("JP", "OKINAWA", WHOLE, "47 Okinawa"),
    ("AU", "AU-EAST/AU-WEST", WHOLE, ""),
    (
        "AU",
        "AU-EAST",
        WHOLE,
        "ACT Australian Capital Territory, NSW New South Wales, QLD Queensland, SA South Australia, VIC Victoria",
    ),
    ("AU", "AU-WEST", WHOLE, "WA Western Australia"),
    ("AU", "AU-NORTH", WHOLE, "NT Northern Territory"),
    ("AU", "TASMANIA", WHOLE, "TAS Tasmania"),
    ("NZ", "NZ-NORTH/NZ-SOUTH", WHOLE, ""),
    (
        "NZ",
        "NZ-NORTH",
        WHOLE,
        "AUK Auckland, BOP Bay of Plenty, GIS Gisborne, HKB Hawke's Bay, MWT Manawatu-Wanganui, NTL Northland, TKI Taranaki, \
         WGN Wellington, WKO Waikato",
    ),
    (
        "NZ",
        "NZ-SOUTH",
        WHOLE,
        "CAN Canterbury, MBH Marlborough, NSN Nelson, OTA Otago, STL Southland, TAS Tasman, WTC West Coast",
    ),
    ("MY", "BORNEO/MALAYA", WHOLE, ""),
    ("MY", "BORNEO", WHOLE, "12 Sabah, 13 Sarawak, 15 Labuan"),
    (
        "MY",
        "MALAYA",
        WHOLE,
        "01 Johor, 02 Kedah, 03 Kelantan, 04 Melaka/Malacca, 05 Negeri Sembilan, 06 Pahang, 07 Pulau Pinang/Penang, 08 Perak, \
         09 Perlis, 10 Selangor, 11 Terengganu, 14 Kuala Lumpur, 16 Putrajaya",
    ),
    (
        "CN",
        "CN-NORTH",
        WHOLE,
        "BJ Beijing, CQ Chongqing, HA Henan, HB Hubei, HE Hebei, HN Hunan, JX Jiangxi, SC Sichuan, SD Shandong, SX Shanxi, \
         TJ Tianjin, XZ Tibet/Xizang",
    ),
    ("CN", "CN-EAST", WHOLE, "AH Anhui, FJ Fujian, JS Jiangsu, SH Shanghai, ZJ Zhejiang"),
    ("CN", "CN-NE", WHOLE, "HL Heilongjiang, JL Jilin, LN Liaoning"),
    ("CN", "CN-NE/CN-NORTH", WHOLE, "NM Inner Mongolia/Nei Mongol"),
    ("CN", "CN-NW", WHOLE, "GS Gansu, NX Ningxia, QH Qinghai, SN Shaanxi, XJ Xinjiang"),
    ("CN", "CN-SOUTH", WHOLE, "GD Guangdong, GX Guangxi, GZ Guizhou, HI Hainan, YN Yunnan"),
];

/// The states and provinces that are known only since register rules 5, by country. Each is in its country's default
/// power region, so a stored survey that names one gives the same region as under earlier rules, which ignored the
/// state.
pub(super) const LATER_STATES: &[(&str, &str)] = &[
    (
        "MX",
        "AGU Aguascalientes, CAM Campeche, CHH Chihuahua, CHP Chiapas, CMX Ciudad de México/Mexico City/CDMX/Distrito \
         Federal/DF/DIF, COA Coahuila de Zaragoza/Coahuila, COL Colima, DUR Durango, GRO Guerrero, GUA Guanajuato, \
         HID Hidalgo, JAL Jalisco, MEX México/State of Mexico/Estado de México, MIC Michoacán de Ocampo/Michoacán, \
         MOR Morelos, NAY Nayarit, NLE Nuevo León, OAX Oaxaca, PUE Puebla, QUE Querétaro/Querétaro de Arteaga/QRO, \
         ROO Quintana Roo, SIN Sinaloa, SLP San Luis Potosí, SON Sonora, TAB Tabasco, TAM Tamaulipas, TLA Tlaxcala, \
         VER Veracruz de Ignacio de la Llave/Veracruz, YUC Yucatán, ZAC Zacatecas",
    ),
    ("NZ", "CIT Chatham Islands Territory/Chatham Islands"),
];
