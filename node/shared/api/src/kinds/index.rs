use super::{Kind, Scope};
use tercet_core::index::{INDEX, IndexSpec};

pub const KINDS: &[Kind] = &[Kind::of::<IndexSpec>(
    INDEX,
    Scope::Tenant,
    "Lets you list a tenant's events by subject. Its name is TENANT/subject. A tenant with confirmers needs none.",
)
.on_create("each cloud reads the tenant's earlier events once")
.on_delete("events can no longer be listed by subject, unless the tenant has confirmers")];
