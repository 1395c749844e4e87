//! Fetches what other clouds hold of one event when a certificate cannot be built from local state: the envelopes they saw, and the
//! votes that a Byzantine cloud sent them.

use crate::peers::Federation;
use crate::peers::frames::{Answer, Question};
use crate::peers::health::peer_status::Link;
use futures::future::join_all;
use std::time::Duration;
use tercet_core::events::{MAX_CONTENTS, PackedBody};
use tercet_core::evidence::Statement;
use tercet_core::ids::Tag;
use tercet_core::records::Fatal;

/// How long another cloud may take to answer.
const WAIT: Duration = Duration::from_secs(1);
/// Maximum statements accepted from one cloud: a few votes of the Byzantine cloud, each under a few notes.
const MAX_STATEMENTS: usize = 32;

#[derive(Debug, Default)]
pub struct Elsewhere {
    /// The event's bodies as other clouds hold them. They are not verified.
    pub bodies: Vec<PackedBody>,
    /// Votes of convicted clouds, with verified signatures and inclusion proofs.
    pub testimony: Vec<Statement>,
}

impl Federation {
    /// Collects the other clouds' bodies and testimony for one event. Clouds that do not answer in time are left out.
    pub async fn elsewhere(&self, tag: Tag) -> Result<Elsewhere, Fatal> {
        let (liars, openings) = self.shared.replica.read(|view| {
            let liars: Vec<_> = view.state.genesis().clouds().filter(|cloud| view.state.is_flagged(cloud)).collect();
            Ok((liars.into_iter().cloned().collect::<Vec<_>>(), view.state.trusted_keys()))
        })?;
        let links = self.shared.peer_status.links();
        let ask =
            |link: Link, question| async move { tokio::time::timeout(WAIT, link.ask(question)).await.ok().flatten() };
        let bodies = links.iter().map(|link| ask(link.clone(), Question::Bodies(vec![tag])));
        // Testimony exists only after a conviction.
        let witnesses = links.iter().filter(|link| !liars.is_empty() && !liars.contains(&link.cloud));
        let testimony = witnesses.map(|link| ask(link.clone(), Question::Proofs(tag)));
        let mut found = Elsewhere::default();
        for answer in join_all(bodies.chain(testimony)).await.into_iter().flatten() {
            match answer {
                Answer::Bodies(bodies) => found.bodies.extend(bodies.into_iter().take(MAX_CONTENTS)),
                Answer::Testimony { statements, .. } => {
                    let holds = |it: &Statement| it.verify(&self.shared.directory.genesis, &openings).is_ok();
                    found.testimony.extend(statements.into_iter().take(MAX_STATEMENTS).filter(holds));
                }
                _ => {}
            }
        }
        Ok(found)
    }
}
