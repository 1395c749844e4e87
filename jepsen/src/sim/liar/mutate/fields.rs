//! Changes the fields of any message in its JSON form. Nothing here knows a message type, so new types and fields are covered.

use crate::random::Random;
use crate::sim::cluster::CLOUDS;
use serde_json::{Value, json};

/// The largest integers of each width, and those around the limit of canonical JSON.
const MAXIMA: [u64; 7] = [0xff, 0xffff_ffff, (1 << 53) - 1, 1 << 53, 1 << 60, u64::MAX - 1, u64::MAX];
/// Lengths at and just beyond the bounds of the protocol.
const LIST_ITEMS: [usize; 7] = [2, 9, 65, 256, 257, 1024, 2048];
const TEXT_BYTES: [usize; 5] = [64, 256, 1024, 1025, 190_000];
/// The most JSON that one repetition makes.
const MAX_LIST_BYTES: usize = 512 << 10;
/// The items in each message of a flood. Each is sent twice.
const FLOOD_ITEMS: usize = 1024;
/// The shortest hash, in hexadecimal digits.
const HASH_DIGITS: usize = 32;

/// Changes one field, or replaces the sender's name with the receiver's in all.
pub fn change(message: &mut Value, random: &mut Random, sender: &str, receiver: &str) {
    let paths = paths(message, random);
    let matching = |is: &dyn Fn(&Value) -> bool| {
        Vec::from_iter(paths.iter().filter(|path| message.pointer(path).is_some_and(is)).cloned())
    };
    let (names, lists) = (matching(&|it| it == sender), matching(&Value::is_array));
    let path = match random.below(4) {
        0 if !names.is_empty() => return names.iter().for_each(|path| *at(message, path) = json!(receiver)),
        1 if !lists.is_empty() => random.choose(&lists),
        _ => random.choose(&paths),
    };
    // An empty list or option shows no type, so it takes the value of another field.
    let others = if at(message, path).is_array() { &lists } else { &paths };
    let other = at(message, random.choose::<String>(others)).clone();
    let field = at(message, path);
    *field = match field.take() {
        Value::Bool(flag) => json!(!flag),
        Value::Number(number) => json!(other_number(number.as_u64().unwrap_or(0), random)),
        Value::String(text) => json!(other_text(&text, random)),
        Value::Array(items) if !items.is_empty() => Value::Array(other_list(items, random)),
        Value::Null if random.below(2) == 0 => json!(other_number(0, random)),
        Value::Object(_) if random.below(2) == 0 => Value::Null,
        _ => other,
    };
}

/// The path of the innermost list of structures, and its longest item, which has the most optional parts.
pub fn longest_item<'a>(message: &'a Value, random: &mut Random) -> Option<(String, &'a Value)> {
    let is_list = |path: &String| message.pointer(path).is_some_and(|it| it[0].is_object());
    let path = paths(message, random).into_iter().filter(is_list).max_by_key(String::len)?;
    let item = message.pointer(&path)?.as_array()?.iter().max_by_key(|item| item.to_string().len())?;
    Some((path, item))
}

/// Fills the list at `path` with numbered repetitions of `first`, each followed by a version with numbers that are off by one. With an
/// equal `random`, the next `page` continues the numbering.
pub fn flood(message: &Value, (path, first): (&str, &Value), mut random: Random, page: usize) -> Value {
    let mut second = first.clone();
    for path in paths(first, &mut random) {
        if let Some(number) = at(&mut second, &path).as_u64().filter(|_| random.below(3) > 0) {
            *at(&mut second, &path) = json!(number ^ 1);
        }
    }
    let mut flooded = message.clone();
    let numbers = page * FLOOD_ITEMS..(page + 1) * FLOOD_ITEMS;
    *at(&mut flooded, path) = numbers.flat_map(|by| [numbered(first, by), numbered(&second, by)]).collect();
    flooded
}

/// A copy in which every hash, and every text that ends in a number, is counted up.
pub fn numbered(item: &Value, by: usize) -> Value {
    fn count_up(value: &mut Value, by: usize) {
        match value {
            Value::String(text) => count_text_up(text, by),
            Value::Array(items) => items.iter_mut().for_each(|item| count_up(item, by)),
            Value::Object(fields) => fields.values_mut().for_each(|field| count_up(field, by)),
            _ => {}
        }
    }
    let mut item = item.clone();
    count_up(&mut item, by);
    item
}

fn count_text_up(text: &mut String, by: usize) {
    if is_hash(text) {
        let end = u32::from_str_radix(&text.split_off(text.len() - 8), 16).expect("hexadecimal digits");
        *text += &format!("{:08x}", end.wrapping_add(by as u32));
    } else {
        let stem = text.trim_end_matches(|it: char| it.is_ascii_digit()).len();
        if let Ok(number) = text[stem..].parse::<u128>() {
            text.replace_range(stem.., &number.wrapping_add(by as u128).to_string());
        }
    }
}

fn is_hash(text: &str) -> bool {
    text.len() >= HASH_DIGITS && text.bytes().all(|it| it.is_ascii_hexdigit())
}

pub fn other_number(number: u64, random: &mut Random) -> u64 {
    match random.below(6) {
        0 => 0,
        1 => number.wrapping_add(1),
        2 => number.wrapping_sub(1),
        3 => number.wrapping_add(1 << random.below(33)),
        _ => *random.choose(&MAXIMA),
    }
}

fn other_text(text: &str, random: &mut Random) -> String {
    match (random.below(4), text.parse()) {
        (_, Ok(number)) if !is_hash(text) => other_number(number, random).to_string(),
        (0 | 1, _) if is_hash(text) => random.choose(&["0", "f"]).repeat(text.len()),
        (0, _) => String::new(),
        (1, _) => "x".repeat(*random.choose(&TEXT_BYTES)),
        (2, _) if !is_hash(text) => (*random.choose(&CLOUDS)).to_owned(),
        _ => {
            let mut next = text.to_owned();
            count_text_up(&mut next, 1);
            if next == text { next + "1" } else { next }
        }
    }
}

fn other_list(mut items: Vec<Value>, random: &mut Random) -> Vec<Value> {
    let place = random.below(items.len());
    match random.below(6) {
        0 => items.clear(),
        1 => drop(items.remove(place)),
        2 => items.reverse(),
        kind => {
            let count = (MAX_LIST_BYTES / items[place].to_string().len()).min(*random.choose(&LIST_ITEMS));
            return (0..count).map(|by| numbered(&items[place], if kind == 3 { 0 } else { by })).collect();
        }
    }
    items
}

/// The JSON pointers of all fields. One item stands for each list, so that a long list does not draw all changes.
fn paths(message: &Value, random: &mut Random) -> Vec<String> {
    let (mut found, mut open) = (Vec::new(), vec![(String::new(), message)]);
    while let Some((path, value)) = open.pop() {
        match value {
            Value::Array(items) if !items.is_empty() => {
                let place = random.below(items.len());
                open.push((format!("{path}/{place}"), &items[place]));
            }
            Value::Object(fields) => {
                let escaped = |name: &str| name.replace('~', "~0").replace('/', "~1");
                open.extend(fields.iter().map(|(name, field)| (format!("{path}/{}", escaped(name)), field)));
            }
            _ => {}
        }
        found.push(path);
    }
    found
}

fn at<'a>(message: &'a mut Value, path: &str) -> &'a mut Value {
    message.pointer_mut(path).expect("the path was taken from this message")
}
