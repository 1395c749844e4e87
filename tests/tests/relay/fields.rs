//! The fields of an answer, as the OpenAPI document describes them, and false values for them. Whatever is made up contains one of
//! [`marks`], so that a test can look for it.

use fastrand::Rng;
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use tercet_core::signature::SigningKey;
use tercet_tests::CLOUDS;

pub const WORD: &str = "forged";
pub const SHELL: &str = "forged $(date>forged)";
const NUMBER: u64 = 7_777_777;
/// A schema may contain itself.
const MAX_DEPTH: usize = 7;
static ANY: Value = Value::Null;

/// The word, the number, and the key or hash that lies are made of.
pub fn marks() -> [String; 3] {
    [WORD.to_owned(), NUMBER.to_string(), SigningKey::from_seed(&[6; 32]).public().to_string()]
}

/// A member of an object, or an item of a list.
pub struct Field<'a> {
    pub pointer: String,
    pub name: String,
    pub depth: usize,
    pub is_required: bool,
    pub is_container: bool,
    /// Whether it is a string that may hold anything, so that the answer still parses with shell syntax in it.
    pub is_text: bool,
    schema: &'a Value,
}

/// Makes up values that fit the document.
pub struct Forger<'a> {
    pub document: &'a Value,
    pub rng: Rng,
    /// The latest true value of each field, by name.
    pub seen: &'a HashMap<String, Value>,
    /// The relay's own address, which is the only one that is ever made up.
    pub address: &'a str,
}

impl<'a> Forger<'a> {
    /// All fields of a value, each before those inside it.
    pub fn fields(&mut self, value: &Value, schema: &'a Value) -> Vec<Field<'a>> {
        let mut fields = Vec::new();
        self.collect(value, schema, ("", "", 0), &mut fields);
        fields
    }

    fn collect(&mut self, value: &Value, schema: &'a Value, at: (&str, &str, usize), fields: &mut Vec<Field<'a>>) {
        let (parts, (above, own_name, depth)) = (self.parts(schema, value), at);
        let inner: Vec<(String, &Value)> = match value {
            Value::Object(members) => members.iter().map(|(name, value)| (name.clone(), value)).collect(),
            Value::Array(items) => items.iter().enumerate().map(|(at, item)| (at.to_string(), item)).collect(),
            _ => Vec::new(),
        };
        for (key, inner) in inner {
            let (name, schema) =
                if value.is_array() { (own_name, keyword(&parts, "items")) } else { (&*key, member(&parts, &key)) };
            let pointer = format!("{above}/{}", key.replace('~', "~0").replace('/', "~1"));
            let own = self.parts(schema, inner);
            let is_free = keyword(&own, "enum").is_null() && keyword(&own, "pattern").is_null();
            fields.push(Field {
                pointer: pointer.clone(),
                name: name.to_owned(),
                depth,
                is_required: parts.iter().any(|part| list(&part["required"]).iter().any(|it| *it == key)),
                is_container: inner.is_object() || inner.is_array(),
                is_text: is_free && inner.as_str().is_some_and(|text| !is_hex(text) && !is_in_a_cloud(text)),
                schema,
            });
            self.collect(inner, schema, (&pointer, name, depth + 1), fields);
        }
    }

    /// Adds each documented field that the value lacks, and an item to each empty list.
    pub fn complete(&mut self, value: &mut Value, schema: &'a Value, name: &str, depth: usize) {
        let parts = self.parts(schema, value);
        if value.is_null() {
            *value = self.sample(&parts, name);
        }
        match value {
            _ if depth >= MAX_DEPTH => {}
            Value::Array(items) => {
                items.resize(items.len().max(1), Value::Null);
                items.iter_mut().for_each(|item| self.complete(item, keyword(&parts, "items"), name, depth + 1));
            }
            Value::Object(members) => {
                let documented = parts.iter().filter_map(|part| part["properties"].as_object()).flat_map(Map::keys);
                for name in documented {
                    members.entry(name).or_insert(Value::Null);
                }
                if members.is_empty() && keyword(&parts, "additionalProperties").is_object() {
                    members.insert(WORD.into(), Value::Null);
                }
                members
                    .iter_mut()
                    .for_each(|(name, value)| self.complete(value, member(&parts, name), name, depth + 1));
            }
            _ => {}
        }
    }

    /// Another valid value for a field.
    pub fn other(&mut self, field: &Field<'a>, value: &Value) -> Value {
        let parts = self.parts(field.schema, value);
        let (name, key) = (field.name.as_str(), &marks()[2]);
        let variants = Vec::from_iter(list(keyword(&parts, "enum")).iter().filter(|it| *it != value));
        let choices = match value {
            _ if !variants.is_empty() => variants.into_iter().cloned().collect(),
            Value::Bool(it) => vec![json!(!it)],
            // These must not name a process or a socket that exists.
            Value::Number(_) if ["pid", "port"].contains(&name) => vec![json!(NUMBER)],
            Value::Number(number) => {
                let most = if keyword(&parts, "format") == "int32" { u32::MAX.into() } else { u64::MAX };
                let number = number.as_u64().unwrap_or(0);
                let all = [0, number.saturating_sub(1), number.saturating_add(1), NUMBER, NUMBER, most];
                all.into_iter().filter(|it| *it != number).map(Value::from).collect()
            }
            Value::String(text) if is_hex(text) => vec![json!(key.repeat(text.len().div_ceil(64))[..text.len()])],
            Value::String(text) if text.contains("://") => vec![json!(format!("https://{}/{WORD}", self.address))],
            Value::String(text) if text.parse::<std::net::SocketAddr>().is_ok() => vec![json!(self.address)],
            Value::String(text) if is_in_a_cloud(text) => {
                let rest = text.find('-').map_or("", |at| &text[at..]);
                CLOUDS.iter().filter(|it| !text.starts_with(**it)).map(|it| json!(format!("{it}{rest}"))).collect()
            }
            Value::String(text) if text.parse::<f64>().is_ok() => vec![json!(NUMBER.to_string())],
            Value::String(text) => {
                let made_up = text.split_once('/').map_or(WORD.into(), |(tenant, _)| format!("{tenant}/{WORD}"));
                let earlier = self.seen.get(name).filter(|it| it.is_string() && *it != value).cloned();
                earlier.into_iter().chain([json!(made_up)]).collect()
            }
            Value::Array(items) if !items.is_empty() => {
                vec![json!([]), json!(items[1..]), json!([&items[..], items].concat())]
            }
            Value::Object(members) if !members.is_empty() && keyword(&parts, "required").is_null() => vec![json!({})],
            _ => {
                let mut made_up = Value::Null;
                self.complete(&mut made_up, field.schema, name, field.depth);
                vec![made_up]
            }
        };
        self.rng.choice(choices).unwrap_or_default()
    }

    /// A value without inner fields. It prefers a true one of that name, because the document does not give every text's format.
    fn sample(&mut self, parts: &[&'a Value], name: &str) -> Value {
        let kind = keyword(parts, "type");
        let kind = kind.as_str().or_else(|| kind[0].as_str()).unwrap_or_default();
        let pattern = keyword(parts, "pattern").as_str().unwrap_or_default();
        let hex_digits =
            pattern.strip_prefix("^[0-9a-f").and_then(|it| it.split(['{', '}']).nth(1)?.parse::<usize>().ok());
        let known = [self.seen.get(name).unwrap_or(&ANY), keyword(parts, "example"), &keyword(parts, "examples")[0]];
        match (kind, self.rng.choice(list(keyword(parts, "enum"))), hex_digits) {
            (_, Some(variant), _) => variant.clone(),
            (_, _, Some(digits)) => json!(marks()[2].repeat(2)[..digits]),
            ("array", ..) => json!([]),
            ("object", ..) => json!({}),
            ("boolean", ..) => json!(self.rng.bool()),
            ("integer" | "number", ..) => json!(NUMBER),
            _ => known.into_iter().find(|it| it.is_string()).cloned().unwrap_or(json!(WORD)),
        }
    }

    /// The schemas that apply to a value: references resolved, all of `allOf`, and the fitting branch of `oneOf`.
    fn parts(&mut self, schema: &'a Value, value: &Value) -> Vec<&'a Value> {
        let mut parts = vec![schema];
        let referred = schema["$ref"].as_str().and_then(|it| self.document.pointer(&it[1..]));
        for part in referred.into_iter().chain(list(&schema["allOf"])) {
            parts.extend(self.parts(part, value));
        }
        let branches = list(&schema["oneOf"]).iter().filter(|it| it["type"] != "null");
        let branches = Vec::from_iter(branches.map(|branch| self.parts(branch, value)));
        let fits = |branch: &&Vec<&Value>| {
            let is_there = |name: &Value| name.as_str().is_some_and(|name| value.get(name).is_some());
            (keyword(branch, "type") == "object") == value.is_object()
                && list(keyword(branch, "required")).iter().all(is_there)
        };
        let fitting = branches.iter().find(fits).filter(|_| !value.is_null());
        parts.extend(fitting.or_else(|| self.rng.choice(&branches)).into_iter().flatten());
        parts
    }
}

fn keyword<'a>(parts: &[&'a Value], name: &str) -> &'a Value {
    parts.iter().find_map(|part| part.get(name)).unwrap_or(&ANY)
}

fn member<'a>(parts: &[&'a Value], name: &str) -> &'a Value {
    parts.iter().find_map(|part| part["properties"].get(name)).unwrap_or_else(|| keyword(parts, "additionalProperties"))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn is_hex(text: &str) -> bool {
    text.len() >= 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether this is the name of a cloud or of a node.
fn is_in_a_cloud(text: &str) -> bool {
    !text.contains(' ') && CLOUDS.contains(&text.split('-').next().unwrap_or_default())
}
