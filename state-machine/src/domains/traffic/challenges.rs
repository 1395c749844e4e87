//! ACME DNS-01 challenges (RFC 8555, section 8.4). Each object is one TXT record at `_acme-challenge.HOST`, so a name can have several.
//!
//! An authority that sees the record issues certificates for the host and for every name below it. A tenant may therefore present a
//! challenge only for a host that is routed to its own service, and has nobody else's host below it.

use super::declared::{EndpointSpec, ZoneDefinition, check_host, is_within, zones_around};
use super::grants::routed_tenant;
use super::validate::{refuse, specs};
use super::{CHALLENGE, ENDPOINT, RECORDS_SINCE, ROUTE, ZONE};
use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects};
use crate::base::ids::HolderId;
use crate::base::rejection::{Answer, Code};
use crate::base::time::DAY_MS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The prefix that turns a host name into the name of its ACME challenge's TXT record.
pub const CHALLENGE_PREFIX: &str = "_acme-challenge.";
/// The maximum number of ACME challenges of one tenant. A TLS certificate needs one per name, and has at most 100
/// names.
pub const MAX_CHALLENGES: usize = 256;
const MAX_RECORD_NAME_BYTES: usize = 253;
/// The length of an ACME challenge's value, which is a SHA-256 hash in base64url without padding.
const VALUE_CHARS: usize = 43;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct ChallengeSpec {
    pub host: String,
    /// The clouds delete the ACME challenge this long after its latest version, in case its client never does.
    pub lifetime_ms: u64,
    pub value: String,
}

impl ChallengeSpec {
    pub fn new(host: String, value: String, lifetime_ms: u64) -> Self {
        Self { host, lifetime_ms, value }
    }

    pub fn record_name(&self) -> String {
        format!("{CHALLENGE_PREFIX}{}", self.host)
    }

    /// Refuses anything but a well-formed ACME challenge, so that this kind cannot publish arbitrary TXT records.
    pub fn check(&self) -> Result<(), String> {
        check_host(&self.host)?;
        if self.record_name().len() > MAX_RECORD_NAME_BYTES {
            return Err(format!("the name of its record may have at most {MAX_RECORD_NAME_BYTES} bytes"));
        }
        let is_base64url = self.value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if self.value.len() != VALUE_CHARS || !is_base64url {
            return Err(format!("the value of a DNS-01 challenge has {VALUE_CHARS} letters, digits, '-' and '_'"));
        }
        if !(1_000..=DAY_MS).contains(&self.lifetime_ms) {
            return Err("lifetime must be between one second and one day".into());
        }
        Ok(())
    }

    /// Refuses an ACME challenge whose TXT record no resolver would get, or would change the DNS answer for another
    /// name.
    fn check_zone(&self, name: &str, zone: &ZoneDefinition, hosts: &BTreeSet<String>) -> Result<(), String> {
        let (host, own) = (&self.host, self.record_name());
        let records = Vec::from_iter(zone.records.iter().map(|it| (it.name_in(name), it.r#type.to_ascii_uppercase())));
        let hides = |(at, kind): &&(String, String)| {
            (kind == "CNAME" && *at == own) || (kind == "NS" && at != name && is_within(&own, at))
        };
        if let Some((at, kind)) = records.iter().find(hides) {
            return Err(format!("the {kind} record of {at} sends the authority elsewhere; remove that record"));
        }
        // A wildcard does not answer for a name with a record below it (RFC 4592), so the challenge's TXT record could
        // hide the host from a wildcard.
        let exists = host == name || records.iter().map(|(at, _)| at).chain(hosts).any(|at| is_within(at, host));
        let covers = |at: &&String| at.strip_prefix("*.").is_some_and(|parent| is_within(host, parent));
        match records.iter().map(|(at, _)| at).find(covers).filter(|_| !exists) {
            Some(wildcard) => Err(format!(
                "its record would stop {wildcard} from answering for {host}; request a certificate for {wildcard}, or \
                 give {host} a record of its own"
            )),
            None => Ok(()),
        }
    }
}

impl Declared for ChallengeSpec {
    const KIND: &'static str = CHALLENGE;
    const SINCE: u32 = RECORDS_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let (tenant, name) = id.in_tenant()?;
        HolderId::new(name).map_err(|_| "use only lowercase letters, digits and '-' in its name")?;
        self.check()?;
        let objects = vec![ObjectId::new("tenant", tenant.as_str())];
        Ok(Needs { tenant: Some(tenant), objects, ..Needs::default() })
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        if edits.iter().all(|edit| edit.after.is_none()) {
            return Ok(());
        }
        let zones = specs::<ZoneDefinition>(objects, ZONE)?;
        let endpoints = specs::<EndpointSpec>(objects, ENDPOINT)?.into_values().map(|endpoint| endpoint.host);
        let hosts: BTreeSet<String> = objects.all(ROUTE)?.into_keys().chain(endpoints).collect();
        for (id, challenge) in edits.iter().filter_map(|edit| Some((edit.id, edit.after.as_ref()?))) {
            let Some((name, zone)) = zones_around(&challenge.host).find_map(|zone| zones.get_key_value(zone)) else {
                return refuse(Code::MissingReference, id, &format!("{} is in no declared zone", challenge.host));
            };
            if let Err(why) = challenge.check_zone(name, zone, &hosts) {
                return refuse(Code::InvalidRequest, id, &why);
            }
        }
        Ok(())
    }
}

/// Authorizes the ACME challenges that a tenant administrator creates or updates. A refusal does not reveal who else
/// owns a host name.
pub(super) fn authorize(edits: &[Edit<'_, &[u8]>], objects: &dyn Objects) -> Answer {
    let put = edits.iter().filter(|edit| edit.id.kind == CHALLENGE).filter_map(|edit| {
        Some((edit.id, edit.id.in_tenant().ok()?.0, serde_json::from_slice::<ChallengeSpec>(edit.after?).ok()?.host))
    });
    let put = Vec::from_iter(put);
    if put.is_empty() {
        return Ok(());
    }
    let routes = Vec::from_iter(objects.all(ROUTE)?.into_iter().map(|(host, spec)| (host, routed_tenant(&spec))));
    let (endpoints, zones) = (specs::<EndpointSpec>(objects, ENDPOINT)?, specs::<ZoneDefinition>(objects, ZONE)?);
    for (id, tenant, host) in put {
        if !routes.iter().any(|(routed, to)| *routed == host && to.as_ref() == Some(&tenant)) {
            let why = format!("no route sends {host} to a service of tenant {tenant}; declare that route first");
            return refuse(Code::Forbidden, id, &why);
        }
        let is_shared = routes.iter().any(|(routed, to)| is_within(routed, &host) && to.as_ref() != Some(&tenant))
            || endpoints.values().any(|it| it.device.is_none() && is_within(&it.host, &host))
            || zones.iter().any(|(name, zone)| !zone.tenants.iter().eq([&tenant]) && reaches_below(name, zone, &host));
        if is_shared {
            let why = format!(
                "it would also validate the names below {host}, and not all of these belong to tenant {tenant} alone; \
                 ask a cluster administrator to obtain this certificate"
            );
            return refuse(Code::Forbidden, id, &why);
        }
    }
    Ok(())
}

/// Whether a zone's name is `host` or below it, or the zone has a record below `host`. Record names with an underscore,
/// such as `_dmarc`, are ignored, because no TLS certificate is issued for them.
fn reaches_below(name: &str, zone: &ZoneDefinition, host: &str) -> bool {
    let mut names = zone.records.iter().map(|record| record.name_in(name));
    is_within(name, host) || names.any(|at| at != host && is_within(&at, host) && !at.contains('_'))
}
