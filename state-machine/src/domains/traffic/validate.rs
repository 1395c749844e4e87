//! Validation of zones, endpoints and routes against each other, from register rules 5 on.
//!
//! Only what a change introduces is checked, so a bad record that is already stored never blocks a failover or another change. Checks
//! that need a DNS parser run in the CLI, and nodes raise an alert for any record that they cannot serve.

use super::declared::{EndpointSpec, RecordSpec, RouteDefinition, ZoneDefinition, is_within, zones_around};
use super::{ENDPOINT, RECORDS_SINCE, ROUTE, ZONE};
use crate::base::declared::{Edit, ObjectId, Objects, other_spec};
use crate::base::rejection::{Answer, Code, Rejection};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const HOST_NAME_RULE: &str = "use only letters, digits and '-', with a letter or digit at both ends of each label";

pub(super) fn zones(edits: &[Edit<'_, ZoneDefinition>], objects: &dyn Objects) -> Answer {
    let (zones, hosts) = (objects.all(ZONE)?, hosts(objects)?);
    let zone_of = |host: &str| zones_around(host).find(|zone| zones.contains_key(*zone)).map(str::to_owned);
    for Edit { id, before, after } in edits {
        let zone = id.name.as_str();
        let Some(after) = after else {
            let orphaned = |host: &str| zones_around(host).any(|around| around == zone) && zone_of(host).is_none();
            // A replica's endpoint does not block the deletion of its zone, because the clouds delete that endpoint
            // together with its host's route.
            let mut users = hosts.iter().filter(|(host, _)| orphaned(host)).flat_map(|(_, users)| users);
            if let Some(user) = users.find(|user| !user.is_replica) {
                let why = format!("{} is still in this zone; delete it first, or in the same change", user.id);
                return refuse(Code::InUse, id, &why);
            }
            continue;
        };
        if let Some(alias) = hosts.get(zone).filter(|_| before.is_none()).into_iter().flatten().find(|it| it.is_alias) {
            let why = format!("{} would be a CNAME at the zone's apex; give it an IP address first", alias.id);
            return refuse(Code::InvalidRequest, id, &why);
        }
        let identity = |it: &RecordSpec| (it.name_in(zone), it.r#type.to_ascii_uppercase(), it.value.clone());
        let stored: BTreeSet<_> = before.iter().flat_map(|before| &before.records).map(identity).collect();
        for (name, kind, value) in after.records.iter().map(identity).filter(|record| !stored.contains(record)) {
            let users = hosts.get(&name).filter(|_| zone_of(&name).as_deref() == Some(zone));
            let checked = match users.into_iter().flatten().find(|user| hides(user.is_alias, &kind)) {
                Some(user) => Err(format!("{} answers for this name and would hide it; use another name", user.id)),
                None if objects.rules() < RECORDS_SINCE => check_record(zone, &name, &kind, value.trim()),
                None => check_later_record(zone, &name, &kind, value.trim()).and_then(|()| {
                    let is_delegated = |host: &str| is_within(host, &name) && zone_of(host).as_deref() == Some(zone);
                    let mut delegated = hosts.iter().filter(|(host, _)| kind == "NS" && is_delegated(host));
                    match delegated.next().and_then(|(_, users)| users.first()) {
                        Some(user) => Err(format!("this delegation would hide {}; delete that first", user.id)),
                        None => Ok(()),
                    }
                }),
            };
            if let Err(why) = checked {
                return refuse(Code::InvalidRequest, id, &format!("record {name} {kind}: {why}"));
            }
        }
    }
    Ok(())
}

pub(super) fn endpoints(edits: &[Edit<'_, EndpointSpec>], objects: &dyn Objects) -> Answer {
    // Only endpoints that users declare are checked. The clouds create the others for service replicas, and refusing
    // one of those would keep traffic from a running replica.
    let declared = edits.iter().filter_map(|edit| Some((edit, edit.after.as_ref().filter(|it| it.device.is_none())?)));
    let (mut records, mut in_use) = (Records::default(), None);
    for (Edit { id, before, .. }, after) in declared {
        let is_alias = after.is_alias();
        if is_alias && !after.address.contains('.') && before.as_ref().is_none_or(|it| it.address != after.address) {
            let why = format!("address {:?} is not a full host name; add its domain", after.address);
            return refuse(Code::InvalidRequest, id, &why);
        }
        if before.as_ref().is_some_and(|it| it.host == after.host && (it.is_alias() || !is_alias)) {
            continue;
        }
        if !is_host_name(&after.host) {
            let why = format!("{} is not a valid host name; {HOST_NAME_RULE}", after.host);
            return refuse(Code::InvalidRequest, id, &why);
        }
        records.check_not_delegated(id, &after.host, objects)?;
        for kind in records.kinds_at(&after.host, objects)?.iter().filter(|kind| hides(is_alias, kind)) {
            let in_use = match &mut in_use {
                Some(in_use) => in_use,
                None => in_use.insert(endpoints_before(edits, objects)?),
            };
            if !in_use.iter().any(|other| other.host == after.host && hides(other.is_alias(), kind)) {
                return hidden(id, &after.host, kind);
            }
        }
    }
    Ok(())
}

pub(super) fn routes(edits: &[Edit<'_, RouteDefinition>], objects: &dyn Objects) -> Answer {
    for Edit { id, after, .. } in edits {
        if let Some(service) = after.as_ref().filter(|route| route.primary).and_then(|route| route.service.as_ref()) {
            let spec = other_spec::<serde_json::Value>(objects, &ObjectId::new("service", service))?;
            if spec.is_some_and(|spec| spec["role"].is_null()) {
                return refuse(Code::InvalidRequest, id, &format!("{service} has no primary; give it a `role`"));
            }
        }
    }
    let (mut records, mut served) = (Records::default(), BTreeSet::new());
    let created: Vec<_> = edits.iter().filter(|edit| edit.before.is_none()).map(|edit| edit.id).collect();
    if !created.is_empty() {
        served.extend(specs::<EndpointSpec>(objects, ENDPOINT)?.into_values().map(|endpoint| endpoint.host));
    }
    // A new route for a host that has endpoints is not checked, so that an operator can always pin, shift or freeze
    // that host's traffic.
    for id in created.into_iter().filter(|id| !served.contains(&id.name)) {
        if !is_host_name(&id.name) {
            return refuse(Code::InvalidRequest, id, &format!("it is not a valid host name; {HOST_NAME_RULE}"));
        }
        records.check_not_delegated(id, &id.name, objects)?;
        if let Some(kind) = records.kinds_at(&id.name, objects)?.iter().find(|kind| hides(false, kind)) {
            return hidden(id, &id.name, kind);
        }
    }
    Ok(())
}

/// An endpoint or route object that makes Tercet answer DNS queries for a host name.
struct User {
    id: ObjectId,
    is_alias: bool,
    is_replica: bool,
}

fn hosts(objects: &dyn Objects) -> Answer<BTreeMap<String, Vec<User>>> {
    let mut hosts = BTreeMap::<String, Vec<User>>::new();
    for (name, endpoint) in specs::<EndpointSpec>(objects, ENDPOINT)? {
        let (is_alias, is_replica) = (endpoint.is_alias(), endpoint.device.is_some());
        hosts.entry(endpoint.host).or_default().push(User { id: ObjectId::new(ENDPOINT, name), is_alias, is_replica });
    }
    for host in objects.all(ROUTE)?.into_keys() {
        let id = ObjectId::new(ROUTE, &host);
        hosts.entry(host).or_default().push(User { id, is_alias: false, is_replica: false });
    }
    Ok(hosts)
}

/// All endpoint objects as they were before the change that is being validated.
fn endpoints_before(edits: &[Edit<'_, EndpointSpec>], objects: &dyn Objects) -> Answer<Vec<EndpointSpec>> {
    let mut all = specs::<EndpointSpec>(objects, ENDPOINT)?;
    for edit in edits {
        crate::base::declared::set(&mut all, edit.id.name.clone(), edit.before.clone());
    }
    Ok(all.into_values().collect())
}

/// A cache of the DNS record types at each name, by zone, so that validating a change parses each zone only once.
#[derive(Default)]
struct Records(BTreeMap<String, Option<KindsByName>>);

type KindsByName = BTreeMap<String, Vec<String>>;

impl Records {
    fn kinds_at(&mut self, host: &str, objects: &dyn Objects) -> Answer<Vec<String>> {
        Ok(self.around(host, objects)?.and_then(|(_, kinds)| kinds.get(host).cloned()).unwrap_or_default())
    }

    fn check_not_delegated(&mut self, id: &ObjectId, host: &str, objects: &dyn Objects) -> Answer {
        let around = self.around(host, objects)?.filter(|_| objects.rules() >= RECORDS_SINCE);
        let Some((zone, kinds)) = around else { return Ok(()) };
        let is_delegated = |name: &&str| kinds.get(*name).is_some_and(|kinds| kinds.iter().any(|kind| kind == "NS"));
        match zones_around(host).take_while(|name| *name != zone).find(is_delegated) {
            Some(name) => {
                let why = format!("an NS record delegates {name} to other name servers; use another name");
                refuse(Code::InvalidRequest, id, &why)
            }
            None => Ok(()),
        }
    }

    /// The most specific zone that contains a host name, and the record types at each name in that zone.
    fn around<'a>(&mut self, host: &'a str, objects: &dyn Objects) -> Answer<Option<(&'a str, &KindsByName)>> {
        for zone in zones_around(host) {
            if !self.0.contains_key(zone) {
                let spec = other_spec::<ZoneDefinition>(objects, &ObjectId::new(ZONE, zone))?;
                self.0.insert(zone.into(), spec.map(|spec| kinds_by_name(zone, &spec)));
            }
            if self.0[zone].is_some() {
                return Ok(self.0[zone].as_ref().map(|kinds| (zone, kinds)));
            }
        }
        Ok(None)
    }
}

fn kinds_by_name(zone: &str, spec: &ZoneDefinition) -> KindsByName {
    let mut kinds = KindsByName::new();
    for record in &spec.records {
        kinds.entry(record.name_in(zone)).or_default().push(record.r#type.to_ascii_uppercase());
    }
    kinds
}

pub(super) fn specs<T: DeserializeOwned>(objects: &dyn Objects, kind: &str) -> Answer<BTreeMap<String, T>> {
    let all = objects.all(kind)?.into_iter();
    Ok(all.filter_map(|(name, spec)| Some((name, serde_json::from_slice(&spec).ok()?))).collect())
}

/// Whether the DNS answers built from a host's endpoints hide the zone's static records of this type at that name. An
/// alias endpoint hides every type, because a CNAME must be the only record of its name.
fn hides(is_alias: bool, kind: &str) -> bool {
    is_alias || matches!(kind, "A" | "AAAA" | "CNAME")
}

/// Validates a DNS record under version 9 or later of the register rules. These allow wildcards and MX, CAA and NS
/// records, in addition to what [`check_record`] allows.
fn check_later_record(zone: &str, name: &str, kind: &str, value: &str) -> Result<(), String> {
    let plain = name.strip_prefix("*.").map_or_else(|| name.to_owned(), |parent| format!("any.{parent}"));
    if plain.contains('*') {
        return Err("a wildcard must be the whole first label, as in *.example.com".into());
    }
    if !is_within(name, zone) || ["A", "AAAA", "CNAME", "TXT", "SRV", "HTTPS"].contains(&kind) {
        return check_record(zone, if is_within(name, zone) { &plain } else { name }, kind, value);
    }
    let is_server = |target: &str| {
        let bare = target.strip_suffix('.').unwrap_or(target);
        target == "@" || (is_host_name(bare) && bare.parse::<IpAddr>().is_err())
    };
    let words = Vec::from_iter(value.split_whitespace());
    match (kind, &words[..]) {
        // By default (check-names), BIND refuses an MX record whose name is not a valid host name.
        ("MX", _) if !is_host_name(&plain) => Err(format!("mail needs a valid host name; {HOST_NAME_RULE}")),
        ("MX", [preference, target]) if preference.parse::<u16>().is_ok() && (*target == "." || is_server(target)) => {
            Ok(())
        }
        ("MX", _) => Err("write a preference and a host name, like `10 mail.example.com`".into()),
        ("NS", _) if name == zone => Err("set the zone's own name servers in `name_servers`".into()),
        ("NS", _) if plain != name => Err("a wildcard cannot be delegated; name the subdomain".into()),
        ("NS", [target]) if is_server(target) => Ok(()),
        ("NS", _) => Err("write the host name of a name server, like ns1.example.com".into()),
        ("CAA", [flags, _, _, ..]) if flags.parse::<u8>().is_ok() => Ok(()),
        ("CAA", _) => Err(r#"write flags, a tag and a value, like `0 issue "letsencrypt.org"`"#.into()),
        _ => Err("this type is not supported; write A, AAAA, CAA, CNAME, HTTPS, MX, NS, SRV or TXT".into()),
    }
}

fn check_record(zone: &str, name: &str, kind: &str, value: &str) -> Result<(), String> {
    if !zones_around(name).any(|around| around == zone) {
        return Err(format!("the name is outside the zone; write a relative name, or one that ends in {zone}"));
    }
    let target = value.split_whitespace().last().unwrap_or_default().trim_end_matches('.');
    match kind {
        // By default (check-names), BIND refuses an invalid host name as the name of an A or AAAA record, or as the
        // target of an SRV record.
        "A" | "AAAA" if !is_host_name(name) => Err(format!("an address needs a valid host name; {HOST_NAME_RULE}")),
        "SRV" if !matches!(target, "" | "@") && !is_host_name(target) => {
            Err(format!("the target {target:?} is not a valid host name; {HOST_NAME_RULE}"))
        }
        "A" if value.parse::<Ipv4Addr>().is_err() => Err(format!("{value:?} is not an IPv4 address, like 192.0.2.1")),
        "AAAA" if value.parse::<Ipv6Addr>().is_err() => {
            Err(format!("{value:?} is not an IPv6 address, like 2001:db8::1"))
        }
        "CNAME" if name == zone => Err("the zone's apex cannot have a CNAME; write A or AAAA records".into()),
        "CNAME" if value.parse::<IpAddr>().is_ok() => {
            Err("a CNAME needs a host name; write an A or AAAA record".into())
        }
        "A" | "AAAA" | "CNAME" | "TXT" | "SRV" | "HTTPS" => Ok(()),
        _ => Err("this type is not supported; write A, AAAA, CNAME, TXT, SRV or HTTPS".into()),
    }
}

/// Whether a name is a valid host name according to RFC 1123, section 2.1.
fn is_host_name(name: &str) -> bool {
    name.split('.').all(|label| {
        let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        is_plain && (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
    })
}

fn hidden(id: &ObjectId, host: &str, kind: &str) -> Answer {
    let advice = match hides(false, kind) {
        true => "remove that record from the zone in the same change",
        false => "a host name as address makes a CNAME, which must be alone; use an IP address, or remove the record",
    };
    refuse(Code::InvalidRequest, id, &format!("it would hide the {kind} record of {host}; {advice}"))
}

pub(super) fn refuse(code: Code, id: &ObjectId, why: &str) -> Answer {
    Err(Rejection::Refused { code, detail: format!("{id}: {why}") }.into())
}
