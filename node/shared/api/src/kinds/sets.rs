//! Sets of applied objects.

use super::Type::{List, Map, Text};
use super::{Field, Kind, Scope};
use tercet_core::sets::{self, SetSpec};

pub const KINDS: &[Kind] = &[SET];

const SET: Kind = Kind::of::<SetSpec>(sets::SET, Scope::Either, "The objects that were applied under one `--set`.")
    .fields(&[
        Field::new("members", Map(&List(&Text)), "The names of its objects, by kind.").required(),
        Field::new(
            "fields",
            Map(&Map(&List(&Text))),
            "The fields that its files state, by kind and name. `*` stands for the other names.",
        ),
    ])
    .on_delete("its objects stay, and are no longer pruned");
