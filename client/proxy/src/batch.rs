//! Routes that take one item or an array of them. In an array, each item has its own result.

use crate::cluster::Proof;
use crate::error::Failure;
use axum::response::Response;
use serde::Serialize;
use tercet_api::lenient;
use tercet_core::rejection::Code;
use utoipa::ToSchema;

/// One item, or an array of them. The routes keep each item's text, so this type only describes their body.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
pub enum OneOrMany<T> {
    One(T),
    Many(Vec<T>),
}

/// The result of one item, or the results of an array in its order.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub enum Results<T> {
    One(T),
    Many {
        #[schema(inline)]
        results: Vec<ItemResult<T>>,
    },
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ItemResult<T> {
    Ok(T),
    Error(Failure),
}

/// Puts the results of the valid items between the errors of the invalid ones. A single item's error is the response.
pub fn respond<T: Serialize>(
    proof: Proof,
    is_batch: bool,
    invalid: Vec<Option<Failure>>,
    results: Vec<Result<T, Failure>>,
) -> Result<Response, Failure> {
    let mut results = results.into_iter();
    let mut all = invalid.into_iter().filter_map(|invalid| invalid.map(Err).or_else(|| results.next()));
    if !is_batch && let Some(result) = all.next() {
        return Ok(proof.json(Results::One(result?)));
    }

    // Many programs look only at the status.
    let results = Vec::from_iter(all.map(|it| it.map_or_else(ItemResult::Error, ItemResult::Ok)));
    match results.iter().filter(|it| matches!(it, ItemResult::Error(_))).count() {
        0 => Ok(proof.json(Results::Many { results })),
        failed => {
            let failure = Failure::new(Code::PartlyRefused, lenient::partly_refused(failed, results.len()));
            Ok(proof.of(failure.with("results", results)))
        }
    }
}
