//! Routing of a request to its queue's home. Clouds may briefly disagree on the home, so a hop limit and the path stop forwarding loops.

use super::refusal;
use crate::base::ids::CloudId;
use crate::base::rejection::{Code, Rejection};
use serde::{Deserialize, Serialize};

/// The default limit on the number of times that clouds forward a request on its way to the queue's home.
pub const HOPS: u8 = 5;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub hops: u8,
    /// The clouds that the request has visited on its way to the queue's home, in order.
    #[serde(deserialize_with = "crate::base::codec::list::<256, _, _>")]
    pub path: Vec<CloudId>,
}

impl Route {
    pub fn new(hops: u8) -> Self {
        Self { hops, path: Vec::new() }
    }

    pub fn arrive(&mut self, at: &CloudId) -> Result<(), Rejection> {
        let was_here = self.path.contains(at) && !mutant!(QueueLoopsGoOn);
        self.path.push(at.clone());
        if was_here {
            let detail = format!(
                "the request looped ({}) because the clouds disagree on the queue's home; try again",
                self.shown()
            );
            return Err(refusal(Code::LoopDetected, detail));
        }
        Ok(())
    }

    /// Uses up one of the request's hops, and chooses the cloud to forward it to: its destination `goal` if that is
    /// connected, or else a connected cloud that the request has not visited.
    pub fn leave<'a>(&mut self, goal: &CloudId, connected: &'a [CloudId]) -> Result<&'a CloudId, Rejection> {
        let no_hops = || {
            refusal(
                Code::NoHopsLeft,
                format!("the request ran out of hops after {} on its way to {goal}; allow more hops", self.shown()),
            )
        };
        self.hops = self.hops.checked_sub(1).ok_or_else(no_hops)?;
        let detour = || connected.iter().find(|cloud| !self.path.contains(cloud));
        connected.iter().find(|cloud| *cloud == goal).or_else(detour).ok_or_else(|| {
            let then = "try again: its queues get a new home once two clouds see it as down";
            refusal(Code::HomeUnreachable, format!("cloud {goal} is unreachable via {}; {then}", self.shown()))
        })
    }

    fn shown(&self) -> String {
        self.path.iter().map(CloudId::as_str).collect::<Vec<_>>().join(" > ")
    }
}
