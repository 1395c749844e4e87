//! The Audit page.

use crate::prelude::*;

pub async fn page(_: &View) -> Result<Page, Failure> {
    Err(Failure::not_found("This page does not exist yet."))
}
