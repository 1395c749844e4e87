//! The wiring of the state machine: which part applies each command, which facts it emits, in which lane a command waits for Raft, and
//! which kinds of objects exist. A new domain or kind is registered here.

use crate::audit;
use crate::audit::anchors;
use crate::base::declared::{Declared, Edit, Materialized, Needs, ObjectId, Objects, Others, parse_spec};
use crate::base::ids::{HolderId, TenantId};
use crate::base::records::{Fatal, Records, Row};
use crate::base::rejection::Answer;
use crate::billing;
use crate::command::Reply;
use crate::confirmers;
use crate::domains::view::{DomainView, Facts, Rights};
use crate::domains::*;
use crate::erasure;
use crate::finality::ledger::{self, Ledger, Tx};
use crate::finality::{epochs, events, evidence, mirrors};
use crate::hooks::DomainHooks;
use crate::index;
use crate::queues;
use crate::register::{self, Effect, Hooks, Kinds, Limit, Stateful};
use crate::replicas;
use crate::state::State;
use serde::{Deserialize, Serialize};

/// The queues in which commands wait for Raft. Each has its own capacity, so that a full one does not block the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Client requests, which can be refused and retried under overload.
    Clients,
    /// Work between the clouds. It is separate so that a flood of client requests cannot stop audits and votes.
    Clouds,
    /// Commands for roles, and agents' reports. They are small and urgent: a holder whose renewal is late loses its
    /// role.
    Leases,
}

macro_rules! domains {
    (
        $first:ident: $first_module:ident, $first_command:ty, $first_lane:ident;
        $($domain:ident: $module:ident, $command:ty, $lane:ident $(, $state:ty)?;)*
    ) => {
        /// A command, with one variant per part of the state machine. The Raft log stores the variant's index, so new
        /// ones go last.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Command {
            $first($first_command),
            Events(events::Command),
            Mirrors(mirrors::Command),
            Evidence(evidence::Command),
            Epochs(epochs::Command),
            $($domain($command),)*
        }

        impl Command {
            /// The queue in which this command waits for Raft.
            pub fn lane(&self) -> Lane {
                match self {
                    Self::Events(_) => Lane::Clients,
                    Self::Mirrors(_) | Self::Evidence(_) | Self::Epochs(_) => Lane::Clouds,
                    Self::$first(_) => Lane::$first_lane,
                    $(Self::$domain(_) => Lane::$lane,)*
                }
            }

            pub(crate) fn execute(&self, domains: &mut Domains, tx: &mut Tx<'_>, facts: &mut Vec<Fact>) -> Answer<Reply> {
                match self {
                    Self::Events(command) => events::apply(tx, command).map(Reply::from),
                    Self::Mirrors(command) => mirrors::apply(tx, command).map(Reply::from),
                    Self::Evidence(command) => evidence::apply(tx, command).map(Reply::from),
                    Self::Epochs(command) => epochs::apply(tx, command).map(Reply::from),
                    Self::$first(command) => apply!(domains, tx, facts, command, $first_module).map(Reply::from),
                    $(Self::$domain(command) => apply!(domains, tx, facts, command, $module $(, $state)?).map(Reply::from),)*
                }
            }
        }

        /// A change notification, emitted in commit order. Facts drive watchers, metrics and reconcilers.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(untagged)]
        pub enum Fact {
            Ledger(ledger::Fact),
            $first($first_module::Fact),
            $($domain($module::Fact),)*
        }

        impl Fact {
            /// The tenant that the fact concerns, if any. A tenant's watchers receive only its facts.
            pub fn tenant(&self) -> Option<&TenantId> {
                match self {
                    Self::Ledger(fact) => fact.tenant(),
                    Self::$first(fact) => fact.tenant(),
                    $(Self::$domain(fact) => fact.tenant(),)*
                }
            }
        }

        /// The in-memory state of each domain (part of the state machine) that has any, that is, implements
        /// [`Stateful`].
        #[derive(Clone, Default)]
        pub(crate) struct Domains {
            $($(pub $module: $state,)?)*
        }

        impl Domains {
            pub fn load(records: &dyn Records) -> Result<Self, Fatal> {
                Ok(Self { $($($module: <$state as Stateful>::load(records)?,)?)* })
            }

            pub fn object_changed(&mut self, tx: &mut Tx<'_>, facts: &mut Vec<Fact>, id: &ObjectId) -> Result<(), Fatal> {
                $($(<$state as Stateful>::object_changed(&mut self.$module, tx, facts, id)?;)?)*
                Ok(())
            }

            pub fn after_finality(&mut self, tx: &mut Tx<'_>, facts: &mut Vec<Fact>) -> Result<(), Fatal> {
                $($(<$state as Stateful>::after_finality(&mut self.$module, tx, facts)?;)?)*
                Ok(())
            }

            pub fn flushed_rows(&self) -> impl Iterator<Item = Row> {
                [$($(<$state as Stateful>::flushed_row(&self.$module),)?)*].into_iter().flatten()
            }
        }

        impl State {
            $($(
                /// The in-memory state of one domain (part of the state machine), such as the register or the queues.
                pub fn $module(&self) -> &$state {
                    &self.domains.$module
                }
            )?)*
        }

        into_fact!($first($first_module::Fact), $($domain($module::Fact),)*);
    };
}

macro_rules! apply {
    ($domains:ident, $tx:ident, $facts:ident, $command:ident, $module:ident) => {
        with_view($tx, $facts, |view| $module::apply(view, $command))
    };
    ($domains:ident, $tx:ident, $facts:ident, $command:ident, $module:ident, $state:ty) => {
        <$state as Stateful>::apply(&mut $domains.$module, $tx, $facts, $command)
    };
}

macro_rules! into_fact {
    ($($domain:ident($fact:ty),)*) => {
        $(impl From<$fact> for Fact {
            fn from(fact: $fact) -> Self {
                Self::$domain(fact)
            }
        })*
    };
}

// The parts of the state machine. The Raft log identifies a command's part by its position, so new parts come last.
// Each line has the `Command` variant, the module, its command type, the queue (`Lane`) in which its commands wait for
// Raft and, for a `Stateful` domain, its in-memory state.
domains! {
    Tenants: tenants, tenants::Command, Clients;
    Leases: leases, Box<leases::Command>, Leases;
    Agents: agents, Box<agents::Command>, Leases;
    Register: register, register::Command, Clouds, register::Register;
    Services: services, services::Command, Clients;
    Queues: queues, Box<queues::Command>, Clients, queues::Queues;
    Audit: audit, audit::Command, Clouds, audit::AuditLog;
    Anchors: anchors, Box<anchors::Command>, Clouds;
    Billing: billing, billing::Command, Clouds, billing::Metering;
    Erasure: erasure, erasure::Command, Clouds, erasure::Erasure;
    Backups: backups, backups::Command, Clients;
    Members: members, Box<members::Command>, Clouds;
    Statuses: statuses, Box<statuses::Command>, Clients;
    Confirmers: confirmers, confirmers::Command, Clients, confirmers::Confirmers;
    Replicas: replicas, replicas::Command, Clouds, replicas::Replicas;
    Index: index, index::Command, Clouds, index::Index;
}

macro_rules! kinds {
    ({ $($domain:ident: $materialized:ty;)* } { $($other:ty;)* }) => {
        /// All kinds of objects that the state machine's domains define: every kind except accounts and administrators,
        /// which the register defines itself.
        pub(crate) struct Declarable;

        impl Kinds for Declarable {
            fn since(&self, kind: &str) -> Option<u32> {
                match kind {
                    $(<$materialized>::KIND => Some(<$materialized>::SINCE),)*
                    $(<$other>::KIND => Some(<$other>::SINCE),)*
                    _ => None,
                }
            }

            fn parsed_since(&self, id: &ObjectId, spec: &[u8]) -> u32 {
                match id.kind.as_str() {
                    $(<$materialized>::KIND => <$materialized>::since(spec).max(<$materialized>::SINCE),)*
                    $(<$other>::KIND => <$other>::since(spec).max(<$other>::SINCE),)*
                    _ => 0,
                }
            }

            fn needs(&self, id: &ObjectId, spec: &[u8]) -> Result<Needs, String> {
                match id.kind.as_str() {
                    $(<$materialized>::KIND => needs::<$materialized>(id, spec),)*
                    $(<$other>::KIND => needs::<$other>(id, spec),)*
                    other => Err(format!("{other:?} is not a kind of object; check the spelling")),
                }
            }

            fn is_unsigned(&self, id: &ObjectId, spec: &[u8]) -> bool {
                match id.kind.as_str() {
                    $(<$materialized>::KIND => parse_spec::<$materialized>(spec).is_ok_and(|spec| spec.is_unsigned()),)*
                    _ => false,
                }
            }

            fn may_become(&self, id: &ObjectId, before: &[u8], new: Option<&[u8]>) -> Result<(), String> {
                match id.kind.as_str() {
                    $(<$materialized>::KIND => parse_spec::<$materialized>(before)?.may_become(new.map(parse_spec).transpose()?.as_ref()),)*
                    $(<$other>::KIND => parse_spec::<$other>(before)?.may_become(new.map(parse_spec).transpose()?.as_ref()),)*
                    _ => Ok(()),
                }
            }

            fn follows(&self, id: &ObjectId, spec: &[u8], others: Others<'_>) -> Answer {
                match id.kind.as_str() {
                    $(<$other>::KIND => match parse_spec::<$other>(spec) {
                        Ok(spec) => spec.follows(id, others),
                        // A parse error cannot happen here: the register already parsed this spec earlier in executing
                        // the change.
                        Err(_) => Ok(()),
                    },)*
                    _ => Ok(()),
                }
            }

            fn validate(&self, kind: &str, edits: &[Edit<'_, &[u8]>], objects: &dyn Objects) -> Answer {
                match kind {
                    $(<$materialized>::KIND => validate::<$materialized>(edits, objects),)*
                    $(<$other>::KIND => validate::<$other>(edits, objects),)*
                    _ => Ok(()),
                }
            }

            fn check_delegated(&self, id: &ObjectId, before: Option<&[u8]>, after: Option<&[u8]>) -> Result<(), String> {
                match id.kind.as_str() {
                    $(<$materialized>::KIND => check_delegated::<$materialized>(before, after),)*
                    $(<$other>::KIND => check_delegated::<$other>(before, after),)*
                    _ => Ok(()),
                }
            }

            fn limits(&self) -> &'static [Limit] {
                LIMITS
            }

            fn hooks(&self) -> &dyn Hooks {
                &DomainHooks
            }
        }

        /// The names of all kinds of objects.
        pub const KINDS: &[&str] = &[
            register::accounts::ACCOUNT,
            register::accounts::ADMINISTRATORS,
            $(<$materialized>::KIND,)*
            $(<$other>::KIND,)*
        ];

        impl Declarable {
            const ORDER: &[&str] = &[$(<$materialized>::KIND),*];

            /// The command that applies an object's update or deletion to its domain's own tables. Returns `None` for
            /// kinds that are read directly from the register.
            pub fn command(effect: &Effect) -> Option<Command> {
                match (effect.id.kind.as_str(), &effect.spec) {
                    $(
                        (<$materialized>::KIND, Some(spec)) => {
                            let spec = parse_spec::<$materialized>(spec).expect("it was checked");
                            Some(Command::$domain(spec.put_by(&effect.id, &effect.secrets, &effect.by)))
                        }
                        (<$materialized>::KIND, None) => <$materialized>::remove(&effect.id).map(Command::$domain),
                    )*
                    _ => None,
                }
            }
        }
    };
}

kinds! {
    // The kinds of objects that a domain copies from the register into its own tables. A kind comes after the kinds
    // that it depends on.
    {
        Tenants: tenants::TenantSpec;
        Leases: leases::RoleSpec;
        Leases: leases::ControlSpec;
        Agents: agents::AgentDefinition;
    }
    // The kinds of objects that are read directly from the register, and not copied into a domain's tables.
    {
        agents::SigningSpec;
        services::DeviceDefinition;
        services::TierDefinition;
        services::ServiceDefinition;
        services::PlacementSpec;
        services::MoveSpec;
        services::rollout::RolloutSpec;
        services::SurveySpec;
        services::AttestationSpec;
        services::HardwareRootSpec;
        services::NetworkSpec;
        services::GridSpec;
        services::EnrolmentSpec;
        services::CreditSpec;
        alerts::AlertSpec;
        alerts::AcknowledgementSpec;
        alerts::SilenceSpec;
        sets::SetSpec;
        register::tokens::AuthenticationSpec;
        traffic::ZoneDefinition;
        traffic::EndpointSpec;
        traffic::RouteDefinition;
        traffic::OutageSpec;
        traffic::WeightSpec;
        traffic::ChallengeSpec;
        queues::QueueSpec;
        queues::HomeSpec;
        audit::Cut;
        secrets::SecretSpec;
        secrets::SealingKey;
        secrets::ReshareSpec;
        anchors::Receipt;
        billing::BillingSpec;
        billing::MeterSpec;
        billing::PriceSpec;
        billing::CustomerSpec;
        billing::BillSpec;
        billing::invoices::CancellationSpec;
        billing::invoices::DescriptionSpec;
        billing::hold::ReleaseSpec;
        billing::pricing::PolicySpec;
        billing::pricing::AdjustmentSpec;
        billing::pricing::DecisionSpec;
        crate::audit::snapshot::AuditSpec;
        crate::audit::snapshot::RequestSpec;
        crate::audit::snapshot::Snapshot;
        billing::economics::ScenarioSpec;
        erasure::ErasureSpec;
        erasure::RetentionSpec;
        erasure::ExpirySpec;
        queues::forget::QueueRetentionSpec;
        backups::PolicySpec;
        crate::base::roots::RootUpdate;
        values::ValueSpec;
        services::VolumeSpec;
        confirmers::ConfirmersSpec;
        queues::QueuePolicySpec;
        tenants::SeedSpec;
        index::IndexSpec;
    }
}

const LIMITS: &[Limit] = &[
    // The register's own two reserved tenants count towards `MAX_TENANTS`, so users may declare two fewer.
    Limit { kind: tenants::TenantSpec::KIND, most: tenants::MAX_TENANTS - 2, is_per_tenant: false },
    Limit { kind: leases::RoleSpec::KIND, most: leases::MAX_LEASES, is_per_tenant: true },
    Limit { kind: leases::ControlSpec::KIND, most: leases::MAX_LEASES, is_per_tenant: true },
    Limit { kind: sets::SET, most: sets::MAX_SETS, is_per_tenant: true },
    Limit { kind: agents::AGENT, most: agents::MAX_AGENTS, is_per_tenant: true },
    Limit { kind: erasure::ERASURE, most: erasure::MAX_ERASURES, is_per_tenant: true },
    Limit { kind: secrets::SECRET, most: secrets::MAX_SECRETS, is_per_tenant: true },
    Limit { kind: secrets::RESHARE, most: secrets::MAX_SECRETS, is_per_tenant: true },
    Limit { kind: traffic::CHALLENGE, most: traffic::MAX_CHALLENGES, is_per_tenant: true },
    Limit { kind: values::VALUE, most: values::MAX_VALUES, is_per_tenant: true },
    Limit { kind: queues::QueueSpec::KIND, most: queues::MAX_QUEUES, is_per_tenant: false },
    Limit { kind: backups::BACKUP_POLICY, most: backups::MAX_POLICIES, is_per_tenant: false },
    Limit { kind: billing::BILL, most: billing::MAX_BILLS, is_per_tenant: false },
    Limit { kind: billing::invoices::CANCELLATION, most: billing::invoices::MAX_CANCELLATIONS, is_per_tenant: false },
    Limit { kind: billing::METER, most: billing::MAX_METERS, is_per_tenant: false },
    Limit { kind: billing::PRICE, most: billing::MAX_PRICES, is_per_tenant: false },
    Limit { kind: billing::economics::SCENARIO, most: billing::economics::MAX_SCENARIOS, is_per_tenant: false },
    Limit { kind: billing::CUSTOMER, most: billing::MAX_CUSTOMERS, is_per_tenant: false },
];

impl Declarable {
    /// Sorts changed objects into the order in which they are copied to the domains' tables: deletions first, each
    /// before those of the objects it depends on, then puts, each after those of the objects it depends on.
    pub fn sort(effects: &mut [Effect]) {
        effects.sort_by_key(|effect| {
            let at = Self::ORDER.iter().position(|kind| *kind == effect.id.kind).unwrap_or(Self::ORDER.len());
            if effect.spec.is_some() { (true, at) } else { (false, Self::ORDER.len() - at) }
        });
    }
}

/// The dependencies of an object, or the reason why its spec is invalid. Returns `None` if no domain defines its kind.
pub fn needs_of(id: &ObjectId, spec: &[u8]) -> Option<Result<Needs, String>> {
    Declarable.since(&id.kind).map(|_| Declarable.needs(id, spec))
}

fn needs<T: Declared>(id: &ObjectId, spec: &[u8]) -> Result<Needs, String> {
    let needs = parse_spec::<T>(spec)?.needs(id)?;
    Ok(Needs { since: needs.since.max(T::since(spec)), ..needs })
}

fn validate<T: Declared>(edits: &[Edit<'_, &[u8]>], objects: &dyn Objects) -> Answer {
    // Parse errors can be ignored: the register has already parsed each object's old and new spec.
    let parse = |spec: Option<&[u8]>| spec.and_then(|spec| parse_spec::<T>(spec).ok());
    let parsed = edits.iter().map(|edit| Edit { id: edit.id, before: parse(edit.before), after: parse(edit.after) });
    T::validate(&parsed.collect::<Vec<_>>(), objects)
}

fn check_delegated<T: Declared>(before: Option<&[u8]>, after: Option<&[u8]>) -> Result<(), String> {
    match (before.map(parse_spec::<T>).transpose(), after.map(parse_spec::<T>).transpose()) {
        (Ok(before), Ok(after)) => T::check_delegated(before.as_ref(), after.as_ref()),
        // A spec that cannot be parsed needs no permission check here, because the register refuses it as invalid.
        _ => Ok(()),
    }
}

/// Calls `apply` with the restricted view of the state that a domain (a part of the state machine) receives.
fn with_view<F, T>(tx: &mut Tx<'_>, facts: &mut dyn Facts<F>, apply: impl FnOnce(DomainView<'_, F>) -> T) -> T {
    let ledger = &*tx.ledger;
    let rights = TenantsAndAgents(ledger);
    apply(DomainView { now: ledger.now(), cloud: ledger.cloud(), records: &mut *tx.records, rights: &rights, facts })
}

/// Answers a domain's queries on tenants from the ledger, and those on agents from their table.
struct TenantsAndAgents<'a>(&'a Ledger);

impl Rights for TenantsAndAgents<'_> {
    fn tenants(&self) -> usize {
        self.0.tenant_count()
    }

    fn is_tenant(&self, tenant: &TenantId) -> bool {
        self.0.tenant(tenant).is_some()
    }

    fn is_witness(&self, records: &dyn Records, tenant: &TenantId, holder: &HolderId) -> Result<bool, Fatal> {
        Ok(agents::find(records, tenant, holder)?.is_some_and(|record| record.agent.witness))
    }
}
