//! Checks of device addresses and environment variables. The CLI always runs them. The register runs them from rules 6 on, and only
//! for values that a change introduces, so a stored mistake never blocks another change. It also checks what services need of other objects.

use super::service::ServiceDefinition;
use super::{ROLLOUTS_SINCE, STATEFUL_SINCE, kind};
use crate::base::declared::{Edit, ObjectId, Objects, other_spec};
use crate::base::quote::shown;
use crate::base::rejection::{Answer, Code, refuse};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Checks that an address is an IP address or a host name.
pub fn check_address(address: &str) -> Result<(), String> {
    let host = address.trim();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let mut labels = host.strip_suffix('.').unwrap_or(host).split('.');
    let is_name = labels.clone().all(|label| (1..=63).contains(&label.len()) && label.bytes().all(is_plain));
    // Refuse a host name whose last label is a number, because it is a mistyped IP address.
    let is_number = labels.next_back().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    match host.parse::<IpAddr>().is_ok() || is_name && !is_number {
        true => Ok(()),
        false => Err(format!("{} is neither an IP address nor a host name", shown(address))),
    }
}

/// Checks that an environment variable has the form `NAME=value`.
pub fn check_variable(entry: &str) -> Result<(), String> {
    match entry.split_once('=') {
        Some((name, _)) if !name.is_empty() && !name.contains(char::is_whitespace) => Ok(()),
        _ => Err(format!("{} is not a variable; write NAME=value without spaces around the name", shown(entry))),
    }
}

/// Runs `check` on the values that a change adds to a list field of an object. Values that the object already had are
/// not checked again.
pub(super) fn new_values<T>(
    edits: &[Edit<'_, T>],
    objects: &dyn Objects,
    field: &str,
    values: fn(&T) -> &[String],
    check: fn(&str) -> Result<(), String>,
) -> Answer {
    if objects.rules() < ROLLOUTS_SINCE {
        return Ok(());
    }
    for Edit { id, before, after } in edits {
        let [before, after] = [before, after].map(|spec| spec.as_ref().map(values).unwrap_or_default());
        if let Err(why) = after.iter().filter(|value| !before.contains(value)).try_for_each(|value| check(value)) {
            return refuse(Code::InvalidRequest, format!("{id}: {field}: {why}"));
        }
    }
    Ok(())
}

/// Refuses a service that waits for itself through `after`, because none of its versions could ever start.
pub(super) fn no_cycle(id: &ObjectId, service: &ServiceDefinition, objects: &dyn Objects) -> Answer {
    let tenant = id.name.split('/').next().unwrap_or_default();
    let (mut open, mut seen) = (Vec::from_iter(service.prerequisites(tenant)), BTreeSet::new());
    while let Some(name) = open.pop() {
        if name == id.name {
            return refuse(Code::InvalidRequest, format!("{id} would wait for itself; remove a service from `after`"));
        }
        if seen.insert(name.clone()) {
            let other = other_spec::<ServiceDefinition>(objects, &ObjectId::new(kind::SERVICE, name))?;
            open.extend(other.iter().flat_map(|other| other.prerequisites(tenant)));
        }
    }
    Ok(())
}

/// Refuses to take the role from a service while a route leads to its primary.
pub(super) fn role_of_primary(id: &ObjectId, service: &ServiceDefinition, objects: &dyn Objects) -> Answer {
    if service.role.is_some() || objects.rules() < STATEFUL_SINCE {
        return Ok(());
    }
    for route in objects.needing(id)?.iter().filter(|it| it.kind == "route") {
        if other_spec::<serde_json::Value>(objects, route)?.is_some_and(|spec| spec["primary"] == true) {
            return refuse(Code::InvalidRequest, format!("{id} needs its `role`, because {route} has `primary`"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_an_ip_address_or_a_host_name() {
        for address in ["10.1.0.7", " 2001:db8::1", "rack-1", "Web.Shop.Example."] {
            assert_eq!(check_address(address), Ok(()));
        }
        for address in ["10.1.0.777", "10.1.0", "10.1.0.7:80", "10.1.0.0/16", "a b", "a..b", ""] {
            assert!(check_address(address).is_err(), "{address}");
        }
    }

    #[test]
    fn a_variable_has_a_name_and_an_equals_sign() {
        for entry in ["PORT=80", "EMPTY=", "Logging:Level=a b=c"] {
            assert_eq!(check_variable(entry), Ok(()));
        }
        for entry in ["PORT: 80", "PORT", "=80", "PORT = 80", "URL: http://a/?b=c"] {
            assert!(check_variable(entry).is_err(), "{entry}");
        }
    }
}
