//! The public encoding of claims, releases, votes and grants (docs/internals/PROTOCOL.md, section 14).

use super::{Claim, Grant, Release, Scope, SignedVote, Vote};
use crate::base::genesis::CLOUDS;
use crate::base::ids::{CloudId, EpochId, FedId, HolderId, LeaseId, TenantId};
use crate::base::signature::PublicKey;
use crate::base::signer_set::{read_signatures, write_signatures};
use crate::base::time::WallMillis;
use crate::base::wire::{Reader, WireError, Writer, domain};

/// The maximum size of an encoded grant, in bytes. It fits three clouds with nine signatures each.
pub const MAX_GRANT_BYTES: usize = 8 << 10;

const GLOBAL: u8 = 1;
const STRICT: u8 = 2;
const CLOUD: u8 = 3;

impl Claim {
    /// The bytes of the claim that the claiming process signs with its session key.
    pub fn message(&self, fed: &FedId) -> Vec<u8> {
        self.write(Writer::new(domain::LEASE_CLAIM).raw(&fed.0)).finish()
    }

    fn write(&self, out: Writer) -> Writer {
        out.lp(self.tenant.as_str().as_bytes())
            .lp(self.lease.as_str().as_bytes())
            .u64(self.token)
            .u64(self.renewal)
            .lp(self.holder.as_str().as_bytes())
            .raw(&self.session.to_bytes())
            .u32(self.duration_ms)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            tenant: reader.name(TenantId::MAX_BYTES)?,
            lease: reader.name(LeaseId::MAX_BYTES)?,
            token: reader.u64()?,
            renewal: reader.u64()?,
            holder: reader.name(HolderId::MAX_BYTES)?,
            session: PublicKey::from_bytes(&reader.array()?).map_err(|error| WireError(error.to_string()))?,
            duration_ms: reader.u32()?,
        })
    }
}

impl Release {
    /// The bytes of the release that the holder's process signs with its session key.
    pub fn message(&self, fed: &FedId) -> Vec<u8> {
        let out = Writer::new(domain::LEASE_RELEASE)
            .raw(&fed.0)
            .lp(self.tenant.as_str().as_bytes())
            .lp(self.lease.as_str().as_bytes())
            .u64(self.token)
            .raw(&self.session.to_bytes());
        out.option(self.to.as_ref(), |out, to| out.lp(to.as_str().as_bytes())).finish()
    }
}

impl Vote {
    /// The bytes of the vote that the cloud's nodes sign.
    pub fn message(&self, fed: &FedId) -> Vec<u8> {
        let out = Writer::new(domain::LEASE_VOTE).raw(&fed.0);
        let out = out.lp(self.cloud.as_str().as_bytes()).raw(&self.epoch.0);
        self.scope.write(self.claim.write(out)).u64(self.voted_at.0).finish()
    }
}

impl SignedVote {
    /// Encodes a single signed vote, in the form that evidence uses (PROTOCOL.md section 12).
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let Vote { cloud, epoch, claim, scope, voted_at } = &self.vote;
        let out = Writer::default().lp(cloud.as_str().as_bytes()).raw(&epoch.0);
        write_signatures(scope.write(claim.write(out)).u64(voted_at.0), &self.signatures).finish()
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        let cloud = reader.name(CloudId::MAX_BYTES)?;
        let epoch = EpochId(reader.array()?);
        let claim = Claim::read(reader)?;
        let scope = Scope::read(reader)?;
        let vote = Vote { cloud, epoch, claim, scope, voted_at: WallMillis(reader.u64()?) };
        Ok(Self { vote, signatures: read_signatures(reader)? })
    }
}

impl Scope {
    fn write(&self, out: Writer) -> Writer {
        match self {
            Self::Global => out.u8(GLOBAL),
            Self::Strict => out.u8(STRICT),
            Self::Cloud(cloud) => out.u8(CLOUD).lp(cloud.as_str().as_bytes()),
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        match reader.u8()? {
            GLOBAL => Ok(Self::Global),
            STRICT => Ok(Self::Strict),
            CLOUD => Ok(Self::Cloud(reader.name(CloudId::MAX_BYTES)?)),
            other => Err(WireError(format!("unknown scope {other}"))),
        }
    }
}

impl Grant {
    /// Encodes the grant (PROTOCOL.md section 14).
    pub fn bytes(&self) -> Vec<u8> {
        let out = self.claim.write(Writer::new(domain::LEASE_GRANT));
        let write_vote = |out: Writer, SignedVote { vote, signatures }: &SignedVote| {
            write_signatures(out.lp(vote.cloud.as_str().as_bytes()).raw(&vote.epoch.0).u64(vote.voted_at.0), signatures)
        };
        self.scope.write(out).list(&self.votes, write_vote).finish()
    }

    /// Decodes a grant without checking its signatures or its quorum; `verify` checks those.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        if bytes.len() > MAX_GRANT_BYTES {
            return Err(WireError(format!("{} bytes, at most {MAX_GRANT_BYTES} are allowed", bytes.len())));
        }
        let mut reader = Reader::new(bytes, domain::LEASE_GRANT)?;
        let claim = Claim::read(&mut reader)?;
        let scope = Scope::read(&mut reader)?;
        let votes = reader.list("votes", CLOUDS, |reader| {
            let cloud = reader.name(CloudId::MAX_BYTES)?;
            let epoch = EpochId(reader.array()?);
            let voted_at = WallMillis(reader.u64()?);
            let vote = Vote { cloud, epoch, claim: claim.clone(), scope: scope.clone(), voted_at };
            Ok(SignedVote { vote, signatures: read_signatures(reader)? })
        })?;
        reader.finish()?;
        Ok(Self { claim, scope, votes })
    }
}
