//! Verifies note signatures and tenant signatures in another cloud's messages before they are proposed. `apply` trusts the leader for
//! exactly these checks and recomputes Merkle roots itself. Long work yields between slices so that it blocks no other task.

use super::budgets;
use crate::peers::Shared;
use crate::peers::health::peer_status::Stats;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tercet_core::confirmers::{self, SignedDecision};
use tercet_core::erasure;
use tercet_core::events::{Body, PackedBody};
use tercet_core::ids::{CloudId, Hash, Tag, TenantId};
pub(in crate::peers) use tercet_core::mirrors::Checked;
use tercet_core::mirrors::LogChunk;
use tercet_core::mutant;
use tercet_core::records::Fatal;
use tercet_core::register;
use tercet_core::register::link::Block;
use tercet_core::register::motion::Motion;
use tercet_core::rejection::{Code, Rejection};
use tercet_core::tenants::Tenant;
use tercet_core::transparency::{Paths, SignedNote};
use tercet_core::wire::{Writer, sha256};

/// Work between two yields, counted in bodies. Verifying one signature costs as much as reading and hashing several
/// bodies.
const SLICE: usize = 4 * BODIES_PER_SIGNATURE;
const BODIES_PER_SIGNATURE: usize = 8;
/// Size of the cache of valid tenant signatures. Every event of a batch carries the same signature.
const MAX_SEEN: usize = 1024;

pub(in crate::peers) struct Verifier {
    /// The cloud that sends the input, and is charged for it.
    from: CloudId,
    /// The last verified note of each cloud. During a catch-up, many chunks carry the same note.
    notes: BTreeMap<CloudId, SignedNote>,
    seen: BTreeSet<Hash>,
    seen_order: VecDeque<Hash>,
    /// The key, signature and message that were found valid last.
    latest: Vec<u8>,
    paths: Paths,
}

impl Verifier {
    pub fn new(from: CloudId) -> Self {
        let (notes, seen, seen_order, latest, paths) = Default::default();
        Self { from, notes, seen, seen_order, latest, paths }
    }

    pub async fn chunk(&mut self, shared: &Shared, chunk: LogChunk) -> Result<Checked, Fatal> {
        let keys = match shared.replica.read(|view| Ok(view.state.keys_for(&chunk)))? {
            Ok(keys) => keys,
            Err(checked) => return Ok(checked),
        };
        if self.notes.get(&chunk.cloud) != Some(&chunk.note) {
            // PROTOCOL.md, "Checkpoints": a note needs the threshold of one signer set. Without this check, a peer could
            // forge another cloud's votes.
            let signed = chunk.note.verify_trusted(&shared.fed, &keys);
            if let Err(error) = signed
                && !mutant!(SignatureCheckSkipped)
            {
                return Ok(Checked::UnknownSigners(error.to_string()));
            }
            self.notes.insert(chunk.cloud.clone(), chunk.note.clone());
        }
        let mut checked = shared.replica.read(|view| view.state.check_chunk(view.records, &self.from, chunk))?;
        if let Checked::Good(chunk) = &mut checked {
            chunk.bodies = self.bodies(shared, std::mem::take(&mut chunk.bodies)).await?;
        }
        Ok(checked)
    }

    /// Returns the bodies that may be proposed. Each needs a valid signature of its tenant (PROTOCOL.md, "Tenant
    /// signatures"); otherwise a Byzantine cloud could get votes for events that no tenant submitted.
    pub async fn bodies(&mut self, shared: &Shared, bodies: Vec<PackedBody>) -> Result<Vec<PackedBody>, Fatal> {
        self.admit(shared, bodies, None).await
    }

    /// As [`Self::bodies`], for the register's bodies with these tags, which a certified block or a stored change names by
    /// hash. They need no account and no budget. This cloud may never learn a key whose account was rolled back.
    pub async fn listed_bodies(
        &mut self,
        shared: &Shared,
        bodies: Vec<PackedBody>,
        tags: &[Tag],
    ) -> Result<Vec<PackedBody>, Fatal> {
        self.admit(shared, bodies, Some(tags.iter().copied().collect())).await
    }

    async fn admit(
        &mut self,
        shared: &Shared,
        bodies: Vec<PackedBody>,
        mut listed: Option<BTreeSet<Tag>>,
    ) -> Result<Vec<PackedBody>, Fatal> {
        let is_listed = listed.is_some();
        if bodies.is_empty() {
            return Ok(bodies);
        }
        let mut tenants: BTreeMap<TenantId, Option<Tenant>> = BTreeMap::new();
        let mut admitted = Vec::with_capacity(bodies.len());
        let (has_erased, is_frozen) =
            shared.replica.read(|view| Ok((view.state.erasure().serial() > 0, view.state.is_frozen(&self.from))))?;
        let mut done = 0;
        for mut packed in bodies {
            done += 1;
            let Ok((body, hash)) = packed.unpack_and_keep_hash() else {
                self.count_refusal(shared, None, "it cannot be decoded");
                continue;
            };
            // A cloud that has not erased this body yet may still send it. It must not reach the Raft log again.
            if has_erased && is_erased(shared, &body)? {
                continue;
            }
            if !tenants.contains_key(&body.content.tenant) {
                let tenant = shared.replica.read(|view| Ok(view.state.tenant(&body.content.tenant).cloned()))?;
                tenants.insert(body.content.tenant.clone(), tenant);
            }
            let tenant = tenants.get(&body.content.tenant).and_then(Option::as_ref);
            let refusal = match tenant {
                None => Some("its tenant is unknown here"),
                Some(tenant)
                    if let Some(tags) = &mut listed
                        && !tags.remove(&tenant.secret.tag(&shared.fed, &tenant.id, &body.content.key)) =>
                {
                    Some("it was not asked for")
                }
                Some(tenant) if !self.is_validly_signed(shared, tenant, &body, &hash, &mut done) => {
                    Some("it exceeds a limit, or lacks a valid signature")
                }
                Some(tenant) if !has_admitted_key(shared, tenant, &body)? => {
                    Some("its key may not sign it, and no quorum has voted for it")
                }
                Some(_) if !admits_reserved(shared, &body, is_listed)? => {
                    Some("the register does not admit the change or proposal, for its signer or its rules")
                }
                Some(_) if is_listed => None,
                Some(tenant)
                    if (tenant.is_written_by_clouds() || (is_frozen && body.signature.is_none()))
                        && !budgets::admits(shared, &self.from, tenant, (&body, &hash), packed.size())? =>
                {
                    Some("its sender has used up its budget")
                }
                Some(_) => None,
            };
            match refusal {
                Some(why) => self.count_refusal(shared, Some(&body), why),
                None => admitted.push(packed),
            }
            if done >= SLICE {
                done = 0;
                tokio::task::yield_now().await;
            }
        }
        Ok(admitted)
    }

    /// A lying cloud can cause any number of refusals, so they are logged only on request.
    fn count_refusal(&self, shared: &Shared, body: Option<&Body>, why: &str) {
        Stats::add(&shared.peer_status.stats.bodies_dropped);
        let tenant = body.map(|body| body.content.tenant.as_str());
        let source = body.map(|body| body.content.key.source());
        let id = body.map(|body| body.content.key.id());
        tercetd_host::debug!(node = %shared.node, from = %self.from, tenant, source, id, "a body was refused: {why}");
    }

    fn is_validly_signed(
        &mut self,
        shared: &Shared,
        tenant: &Tenant,
        body: &Body,
        hash: &Hash,
        done: &mut usize,
    ) -> bool {
        if body.content.check().is_err() || !body.envelope.is_within_limits() {
            return false;
        }
        if mutant!(VoteWithoutTenantSignature) {
            return true;
        }
        let Some(signature) = &body.signature else { return tenant.unsigned };
        let Some(message) = signature.message_along(&mut self.paths, &shared.fed, hash) else { return false };
        let exact =
            Writer::default().raw(&signature.key().to_bytes()).raw(&signature.signature().0).lp(&message).finish();
        if exact == self.latest {
            return true;
        }
        let digest = sha256(&exact);
        if !self.seen.contains(&digest) {
            *done += BODIES_PER_SIGNATURE;
            if signature.key().verify(&message, signature.signature()).is_err() {
                return false;
            }
            self.remember(digest);
        }
        self.latest = exact;
        true
    }

    fn remember(&mut self, exact: Hash) {
        if self.seen_order.len() == MAX_SEEN
            && let Some(oldest) = self.seen_order.pop_front()
        {
            self.seen.remove(&oldest);
        }
        self.seen.insert(exact);
        self.seen_order.push_back(exact);
    }
}

/// Whether the tenant has the signing key now, or a quorum has voted on the content. No cloud is a quorum by itself, so in that case an
/// honest one admitted the body while the key was valid. This is how a cloud that was away or renewed gets events of removed keys.
/// A confirmer's decision needs that confirmer's key instead.
fn has_admitted_key(shared: &Shared, tenant: &Tenant, body: &Body) -> Result<bool, Fatal> {
    if body.content.key.source() == confirmers::SOURCE
        && shared.replica.read(|view| Ok(view.state.has_confirmers(&tenant.id)))?
    {
        let Some(signed) = SignedDecision::read(&body.content, body.signature.as_ref()) else { return Ok(false) };
        let was_named = shared.replica.read(|view| confirmers::was_confirmer(view.records, &tenant.id, &signed))?;
        return Ok(was_named || mutant!(AnyKeySignsDecisions) || has_quorum(shared, body)?);
    }
    let is_current = body.signature.as_ref().is_none_or(|signature| tenant.keys.contains(signature.key()));
    Ok(is_current || tenant.id.is_reserved() || mutant!(VoteWithoutTenantSignature) || has_quorum(shared, body)?)
}

fn is_erased(shared: &Shared, body: &Body) -> Result<bool, Fatal> {
    let (tenant, key) = (&body.content.tenant, &body.content.key);
    shared.replica.read(|view| erasure::is_erased((view.state, view.state.erasure()), view.records, tenant, key))
}

fn has_quorum(shared: &Shared, body: &Body) -> Result<bool, Fatal> {
    shared.replica.read(|view| view.state.quorum_voted_on(view.records, &body.content))
}

/// Whether a body of the register's reserved tenants is admitted; other bodies pass. A refused body is requested again
/// later. The rules are in PROTOCOL.md, "The register".
///
/// A change needs the key of an account, or a Byzantine cloud could submit its own.
fn admits_reserved(shared: &Shared, body: &Body, is_listed: bool) -> Result<bool, Fatal> {
    if !body.content.tenant.is_reserved() {
        return Ok(true);
    }

    // The logs still name the blocks that were ordered as events. One counts only if a certified block descends from it.
    let Some(signature) = &body.signature else {
        return Ok(Motion::read(&body.content).is_some() || Block::read(&body.content).is_some());
    };
    let admitted = shared
        .replica
        .read(|view| register::admits(view.records, view.state.genesis(), &body.content, signature.key()))?;
    Ok(match admitted {
        Ok(()) => true,
        // No account here has this key, so the change needs a quorum's votes or a certified block. Its rights are checked
        // when it is executed.
        Err(Rejection::Refused { code: Code::Forbidden, .. }) => is_listed || has_quorum(shared, body)?,
        Err(_) => false,
    })
}
