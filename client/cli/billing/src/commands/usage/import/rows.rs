//! Turns the rows of a CSV file into CloudEvents. A first pass learns how each column spells numbers and dates; the second converts.
//!
//! A row without an ID gets `FINGERPRINT-N`: a hash of its values in their normal spelling, and its number among equal rows of the
//! file. So the ID does not depend on the row's position, the file's spelling or the meters, and equal rows still count separately.
//! The fingerprint must never change, or files that were imported before would count again.

use super::columns::{Columns, Field, Mapping, Origin, Role};
use super::ids::{Fingerprint, derived_id, fingerprint};
use super::reversal::Reversed;
use crate::sheet::numbers::{self, Mark};
use crate::sheet::times::{self, Order};
use crate::sheet::{Evidence, Input, Position, Row, Sheet, Skipped, Spelling, fold};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use tercet::import::BadLine;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::zone::Zone;
use tercet_core::billing::{MeterSpec, customer_name};
use tercet_core::ids::EventKey;
use tercet_core::quote::{shown, word};

/// The most rows of one file. Each takes about 50 bytes of memory, to recognise equal rows.
const MAX_ROWS: u64 = 20_000_000;
/// A JSON number holds this many digits exactly. Longer numbers and fractions are sent as strings.
const EXACT_DIGITS: usize = 15;
/// The search for added fields hashes a row once for each field that it tries. This bounds the product of the two, so of a row with
/// more than 256 fields only the last ones are tried.
const MAX_HASHED_FIELDS: usize = 1 << 16;
/// The attribute of a row without an ID that holds its date if it has no time, or else its time before `--zone` applied. A time that
/// named its own zone is in UTC, and ends in `Z`. Rows from before 0.3.0 lack the attribute, so their zone is unknown.
pub const WRITTEN_TIME: &str = "writtentime";

pub struct Rows {
    sheet: Sheet,
    mapping: Mapping,
    spelling: Spelling,
    pub columns: Columns,
    order: Option<Order>,
    /// The spelling of numbers and dates in each field.
    styles: Vec<Style>,
    /// Without IDs: how often each row occurred. With IDs: a part of the fingerprint of each ID's first row.
    seen: HashMap<Fingerprint, u64>,
    /// Rows 1, 2, 4, 8 and so on of a file without IDs, and its last row.
    sample: Vec<Row>,
    pub layout: Layout,
    pub reversed: Reversed,
    /// Some times name no zone.
    pub has_local_times: bool,
    /// The latest row had a date and no time.
    pub is_date: bool,
}

/// How the file is read, for the summary.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Layout {
    pub time_columns: Vec<String>,
    pub customer_column: Option<String>,
    pub id_column: Option<String>,
    pub fields: BTreeMap<String, Role>,
    /// Some times name no zone, and `--zone` was not given.
    pub assumes_utc: bool,
    /// Numbers, from 1, of columns that have values and no name. They are left out.
    pub unnamed_columns: BTreeSet<usize>,
    pub skipped: Skipped,
}

#[derive(Debug, Clone, Copy)]
struct Style {
    mark: Option<Mark>,
    order: Option<Order>,
    is_numeric: bool,
}

/// A row in its normal spelling.
struct Identity {
    source: String,
    event_type: String,
    customer: String,
    time: String,
    /// The row's values, by each field's folded name.
    values: BTreeMap<String, String>,
}

/// The observations of the first pass about one field.
#[derive(Default)]
struct Survey {
    marks: Evidence<Mark>,
    orders: Evidence<Order>,
    numbers: u64,
    others: u64,
}

impl Rows {
    pub fn open(
        input: &Input,
        mapping: &Mapping,
        spelling: &Spelling,
        meters: &[(String, MeterSpec)],
        [first_pass, second_pass]: [Position; 2],
    ) -> Result<Self, Failure> {
        let (wanted, missing) = mapping.header();
        let open = |position| Sheet::open(input, spelling, &wanted, &missing, position);
        let sheet = open(first_pass)?;
        let columns = Columns::of(&sheet, mapping, meters).map_err(|why| input.wrong(&why))?;
        let name = |at: usize| sheet.header[at].clone();
        let layout = Layout {
            time_columns: columns.time.iter().copied().map(name).collect(),
            customer_column: columns.customer.map(name),
            id_column: columns.id.map(name),
            fields: columns.fields.iter().map(|field| (field.name.clone(), field.role)).collect(),
            ..Layout::default()
        };
        let (mapping, spelling, seen) = (mapping.clone(), spelling.clone(), HashMap::new());
        let mut rows = Self {
            sheet,
            mapping,
            spelling,
            columns,
            order: None,
            styles: Vec::new(),
            seen,
            sample: Vec::new(),
            layout,
            reversed: Reversed::default(),
            has_local_times: false,
            is_date: false,
        };
        rows.survey().map_err(|why| input.wrong(&why))?;
        rows.layout.skipped = std::mem::replace(&mut rows.sheet, open(second_pass)?).skipped;
        Ok(rows)
    }

    fn survey(&mut self) -> Result<(), String> {
        let mut surveys: Vec<Survey> = self.columns.fields.iter().map(|_| Survey::default()).collect();
        let (mut orders, mut count, mut last) = (Evidence::default(), 0_u64, None);
        while let Some(row) = self.sheet.next(self.columns.time[0]).map_err(|error| error.to_string())? {
            count += 1;
            if count > MAX_ROWS {
                return Err(format!("the file has more than {MAX_ROWS} rows; split it by day"));
            }
            let Ok(row) = row else { continue };
            let time = self.time_of(&row);
            if let Ok(written) = times::read(&time) {
                orders.add(row.line, &time, &written.date);
                self.has_local_times |= written.zone.is_none();
                self.layout.assumes_utc |= written.zone.or(self.spelling.zone).is_none();
            }
            for (field, survey) in self.columns.fields.iter().zip(&mut surveys) {
                survey.add(row.line, field, &row);
            }
            for (at, (name, cell)) in self.sheet.header.iter().zip(&row.cells).enumerate() {
                if fold(name).is_empty() && !cell.is_empty() {
                    self.layout.unnamed_columns.insert(at + 1);
                }
            }
            last = self.columns.id.is_none().then_some(row);
            self.sample.extend(last.take_if(|_| count.is_power_of_two()));
        }
        self.sample.extend(last);
        let Spelling { decimal, date_order, .. } = self.spelling;
        let name = &self.layout.time_columns[0];
        self.order = date_order.map_or_else(|| times::order(name, &orders, []), |given| Ok(Some(given)))?;
        let surveys: Vec<(&Field, Survey)> = self.columns.fields.iter().zip(surveys).collect();
        // A version such as 3.5 in an unmetered column must not decide what a quantity means.
        let [of_quantities, of_unmetered] = [Role::Quantity, Role::Unmetered].map(|role| {
            let numeric = surveys.iter().filter(|(field, survey)| field.role == role && survey.is_numeric(role));
            Evidence::joined(numeric.map(|(_, survey)| &survey.marks))
        });
        for (field, survey) in &surveys {
            let is_numeric = survey.is_numeric(field.role);
            let others = [&of_quantities].into_iter().chain((field.role != Role::Quantity).then_some(&of_unmetered));
            let mark = match (&field.origin, decimal) {
                (Origin::Constant(_), _) => Some(Mark::Point),
                (_, Some(given)) => Some(given),
                (_, None) => numbers::mark(&field.name, &survey.marks, others)
                    .or_else(|why| if is_numeric { Err(why) } else { Ok(None) })?,
            };
            let order = times::order(&field.name, &survey.orders, [&orders]).unwrap_or(self.order);
            self.styles.push(Style { mark, order: date_order.or(order), is_numeric });
        }
        Ok(())
    }

    /// The line and the event of the next row.
    pub fn next(&mut self) -> io::Result<Option<Result<(u64, String), BadLine>>> {
        Ok(self.sheet.next(self.columns.time[0])?.map(|row| {
            let row = row?;
            Ok((row.line, self.convert(&row).map_err(|why| BadLine { line: row.line, why })?))
        }))
    }

    fn convert(&mut self, row: &Row) -> Result<String, String> {
        let (identity, mut data) = (self.identity(row, self.spelling.zone)?, Map::new());
        for (field, style) in self.columns.fields.iter().zip(&self.styles) {
            if matches!(field.origin, Origin::Column(at) if at >= row.written) && style.is_numeric {
                return Err(format!("the row ends before {}; check whether the file is truncated", field.name));
            }
            if let Some(value) = self.value(field, *style, cell(field, row))? {
                // Field names are lower-cased, so that the event does not depend on the header's letter case. Meters
                // ignore case.
                data.insert(field.name.to_lowercase(), value);
            }
        }
        let id = self.id_of(row, &identity.source, identity.fingerprint(&[]))?;
        let Identity { source, event_type, customer, .. } = identity;
        let id = self.reversed.current_id(&source, id);
        // No zone moves a date to another day, although the row's ID comes from midnight in that zone.
        let cell = self.time_of(row);
        self.is_date = times::is_date(&cell);
        let time = times::value(&cell, self.order, self.spelling.zone.filter(|_| !self.is_date))?;
        let written = match times::read(&cell)?.zone {
            _ if self.is_date => time[..10].to_owned(),
            Some(_) => time.clone(),
            None if self.spelling.zone.is_none() => time.replace('Z', ""),
            None => times::value(&cell, self.order, None)?.replace('Z', ""),
        };
        let mut event = json!({
            "specversion": "1.0", "id": id, "source": source, "type": event_type, "subject": customer, "time": time, "data": data,
        });
        // A row with an ID must stay the event that earlier releases made of it, or it would be rejected as changed.
        if self.columns.id.is_none() {
            event[WRITTEN_TIME] = written.into();
        }
        Ok(event.to_string())
    }

    fn identity(&self, row: &Row, zone: Option<Zone>) -> Result<Identity, String> {
        let written = self.time_of(row);
        // A time that the frozen rules reject must not get the ID of a neighbour.
        let time = times::frozen_value(&written, self.order, zone)
            .or_else(|_| times::value(&written, self.order, zone).map(|time| time + "*"))
            .map_err(|why| format!("{} {why}", self.layout.time_columns[0]))?;
        let (customer, event_type) = (self.customer_of(row)?, self.columns.event_type.clone());
        let source = self.mapping.source.clone().unwrap_or_else(|| tercet::import_source(&event_type, &customer));
        let fields = self.columns.fields.iter().zip(&self.styles);
        let values = fields
            .filter_map(|(field, style)| Some((fold(&field.name), Self::normal(*style, cell(field, row), zone)?)));
        Ok(Identity { source, event_type, customer, time, values: values.collect() })
    }

    /// Returns the keys that sample rows would have had if the file was imported before it gained a field, or several
    /// at its end. Each key comes with those fields.
    pub fn earlier_keys(&self) -> Vec<(EventKey, &[Field])> {
        let fields = &self.columns.fields[..];
        let written = fields.iter().take_while(|field| matches!(field.origin, Origin::Column(_))).count();
        let first = written.saturating_sub(MAX_HASHED_FIELDS.div_ceil(written.max(1)));
        let added = fields[first..].chunks(1).chain((first..written).map(|at| &fields[at..written]));
        let is_spare = |added: &&[Field]| added.iter().all(|field| field.role != Role::Quantity);
        let sample: Vec<Identity> =
            self.sample.iter().filter_map(|row| self.identity(row, self.spelling.zone).ok()).collect();
        let keys = added.filter(is_spare).flat_map(|added| {
            let changed = sample.iter().filter(move |it| it.fingerprint(added) != it.fingerprint(&[]));
            changed.filter_map(move |it| {
                Some((EventKey::new(&it.source, derived_id(it.fingerprint(added), 1)).ok()?, added))
            })
        });
        keys.collect()
    }

    /// Returns the keys that the sample rows would have had under each other `--zone`, with its seconds east of UTC.
    pub fn keys_in_other_zones(&self) -> Vec<(i32, Vec<EventKey>)> {
        let keys = |zone| {
            let sample = self.sample.iter().filter_map(|row| self.identity(row, zone).ok());
            Vec::from_iter(sample.filter_map(|it| EventKey::new(&it.source, derived_id(it.fingerprint(&[]), 1)).ok()))
        };
        let own = keys(self.spelling.zone);
        let offsets = (-12 * 3600..=14 * 3600).step_by(15 * 60);
        offsets.map(|east| (east, keys(Some(Zone::Fixed(east))))).filter(|(_, keys)| *keys != own).collect()
    }

    fn time_of(&self, row: &Row) -> String {
        let cells: Vec<&str> = self.columns.time.iter().map(|at| row.cells[*at].as_str()).collect();
        // If the second column holds a full timestamp, it is used alone, since it repeats the date.
        match cells[..] {
            [_, whole] if times::read(whole).is_ok() => whole.to_owned(),
            _ => cells.join(" "),
        }
    }

    fn customer_of(&self, row: &Row) -> Result<String, String> {
        let Some(at) = self.columns.customer else { return Ok(self.mapping.customer.clone().unwrap_or_default()) };
        let (column, cell) = (&self.sheet.header[at], &row.cells[at]);
        match &self.mapping.customer {
            Some(given) if cell.is_empty() || cell.eq_ignore_ascii_case(given) => Ok(given.clone()),
            Some(given) => Err(format!(
                "{column} {} contradicts --customer {given}; drop that flag, or pass --ignore {}",
                shown(cell),
                word(column)
            )),
            None => customer_name(cell).map_err(|why| format!("{column}: {why}")),
        }
    }

    /// The field's member of the event's data.
    fn value(&self, field: &Field, style: Style, cell: &str) -> Result<Option<Value>, String> {
        let number = |number: String| match number.parse::<i64>() {
            Ok(whole) if number.len() <= EXACT_DIGITS => Value::from(whole),
            _ => Value::from(number),
        };
        let reads = |meter: &MeterSpec| meter.quantity.as_ref().is_some_and(|name| fold(name) == fold(&field.name));
        let is_required = || self.columns.meters.iter().any(|(_, meter)| !meter.optional && reads(meter));
        let is_code = cell.starts_with('0') && cell.len() > 1 && cell.bytes().all(|byte| byte.is_ascii_digit());
        Ok(match (field.role, cell) {
            (Role::Quantity, "") if is_required() && self.mapping.empty_as_zero => Some(0.into()),
            (Role::Quantity, "") if is_required() => {
                return Err(format!("{} is empty; fill it in, or pass --empty-as-zero", field.name));
            }
            (_, "") => None,
            (Role::Quantity, _) => {
                Some(number(numbers::value(cell, style.mark).map_err(|why| format!("{} {why}", field.name))?))
            }
            (Role::Unmetered, _) if style.is_numeric && !is_code => {
                Some(numbers::value(cell, style.mark).map_or_else(|_| cell.into(), number))
            }
            _ => Some(boolean(cell).unwrap_or(cell).into()),
        })
    }

    /// The spelling of a cell that goes into the fingerprint. Zero counts as empty, because exports write either.
    fn normal(style: Style, cell: &str, zone: Option<Zone>) -> Option<String> {
        let normal = numbers::value(cell, style.mark).or_else(|_| times::frozen_value(cell, style.order, zone));
        Some(normal.unwrap_or_else(|_| boolean(cell).unwrap_or(cell).to_owned()))
            .filter(|it| !it.is_empty() && it != "0")
    }

    fn id_of(&mut self, row: &Row, source: &str, of_row: Fingerprint) -> Result<String, String> {
        let Some(at) = self.columns.id else {
            let count = self.seen.entry(of_row).or_default();
            *count += 1;
            return Ok(derived_id(of_row, *count));
        };
        let (column, id) = (&self.sheet.header[at], &row.cells[at]);
        let advice = || format!("if the column is no unique ID, pass --ignore {}", word(column));
        if id.is_empty() {
            return Err(format!("{column} is empty; {}", advice()));
        }
        // Refuse an ID that an earlier row used with other values. If both raced to different clouds, both would be
        // quarantined.
        let part = u128::from_le_bytes(of_row) as u64;
        if *self.seen.entry(fingerprint(&json!([source, id]))).or_insert(part) != part {
            return Err(format!("{column} {} is in an earlier row with other values; {}", shown(id), advice()));
        }
        Ok(id.clone())
    }
}

impl Identity {
    fn fingerprint(&self, without: &[Field]) -> Fingerprint {
        let without = BTreeSet::from_iter(without.iter().map(|field| fold(&field.name)));
        let values = self.values.iter().filter(|(name, _)| !without.contains(*name));
        fingerprint(&json!([self.event_type, self.customer, self.time, values.collect::<Vec<_>>()]))
    }
}

impl Survey {
    fn add(&mut self, line: u64, field: &Field, row: &Row) {
        let cell = cell(field, row);
        if let Some(reading) = numbers::read(cell) {
            self.numbers += 1;
            // Values from `--set` are no evidence of how the file spells numbers.
            if matches!(field.origin, Origin::Column(_)) {
                self.marks.add(line, cell, &reading);
            }
        } else if !cell.is_empty() {
            self.others += 1;
            if let Ok(written) = times::read(cell) {
                self.orders.add(line, cell, &written.date);
            }
        }
    }

    fn is_numeric(&self, role: Role) -> bool {
        role == Role::Quantity || role == Role::Unmetered && self.numbers > self.others
    }
}

fn cell<'a>(field: &'a Field, row: &'a Row) -> &'a str {
    match &field.origin {
        Origin::Column(at) => &row.cells[*at],
        Origin::Constant(value) => value,
    }
}

/// Normalizes a boolean to lower case, because spreadsheets save `true` as `TRUE`.
fn boolean(cell: &str) -> Option<&'static str> {
    ["true", "false"].into_iter().find(|word| cell.eq_ignore_ascii_case(word))
}
