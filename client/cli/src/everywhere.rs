//! Sends a request to every cloud separately, for settings that clouds do not replicate to each other, and combines the results.

use crate::exit::{Failure, NO_QUORUM, REFUSED};
use futures::future::join_all;
use tercet::{Client, Error};
use tercet_core::ids::CloudId;

/// The result of sending a request to every cloud.
pub struct Told {
    /// The clouds at which the request succeeded.
    pub done: Vec<CloudId>,
    /// The clouds at which the request failed, each with its error.
    pub failed: Vec<(CloudId, Error)>,
}

/// Runs `act` for all clouds concurrently.
pub async fn tell(client: &Client, act: impl AsyncFn(&CloudId) -> Result<(), Error>) -> Told {
    let acted = join_all(client.clouds().iter().map(|cloud| act(&cloud.name))).await;
    let mut told = Told { done: Vec::new(), failed: Vec::new() };
    for (cloud, result) in client.clouds().iter().zip(acted) {
        match result {
            Ok(()) => told.done.push(cloud.name.clone()),
            Err(error) => told.failed.push((cloud.name.clone(), error)),
        }
    }
    told
}

impl Told {
    /// Returns each failed cloud with its error message.
    pub fn reasons(&self) -> impl Iterator<Item = (&CloudId, String)> {
        self.failed.iter().map(|(cloud, error)| (cloud, Failure::from(error.clone()).message))
    }

    /// Prints each failed cloud and its error to stderr.
    pub fn complain(&self) {
        for (cloud, why) in self.reasons() {
            tercet::tell!("cloud {cloud}: {why}");
        }
    }

    /// Prints the clouds that lack a change which two clouds agreed on. They catch up by themselves.
    pub fn say_who_follows(&self) {
        for (cloud, _) in &self.failed {
            tercet::tell!("cloud {cloud} does not have the change yet, and will catch up automatically");
        }
    }

    /// Fails with one combined error if any cloud failed.
    pub fn sum_up(self) -> Result<(), Failure> {
        if self.failed.is_empty() {
            return Ok(());
        }
        let names = self.failed.iter().map(|(cloud, _)| cloud.as_str()).collect::<Vec<_>>().join(", ");
        // A refusal takes precedence, because repeating the command would not change it.
        match self.failed.into_iter().map(|(_, error)| Failure::from(error)).find(|failure| failure.code == REFUSED) {
            Some(refused) => Err(Failure::new(REFUSED, format!("not done on: {names}; {}", refused.message))),
            None => {
                let text = format!(
                    "not done on: {names}; run the same command again when those clouds are reachable; repeating it is safe"
                );
                Err(Failure::new(NO_QUORUM, text))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet::error::Problem;

    fn told(failed: &[(&str, Error)]) -> Told {
        let failed = failed.iter().map(|(cloud, error)| (CloudId::new(*cloud).unwrap(), error.clone()));
        Told { done: Vec::new(), failed: failed.collect() }
    }

    #[test]
    fn a_refusal_counts_more_than_a_cloud_that_does_not_answer() {
        let refusal: Problem =
            serde_json::from_str(r#"{"code":"tenant_fixed","detail":"its secret differs"}"#).unwrap();
        let (silent, refused) = (Error::NoQuorum("no answer".into()), Error::Refused(Box::new(refusal)));
        let both = told(&[("aws", silent.clone()), ("gcp", refused)]).sum_up().unwrap_err();
        assert_eq!(both.code, REFUSED);
        assert_eq!(both.message, "not done on: aws, gcp; tenant_fixed: its secret differs");
        let one = told(&[("aws", silent)]).sum_up().unwrap_err();
        assert_eq!(one.code, NO_QUORUM);
        assert!(one.message.contains("not done on: aws; run the same command again"), "{}", one.message);
        assert!(told(&[]).sum_up().is_ok());
    }
}
