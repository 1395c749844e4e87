//! Replacing a cloud while only one cloud is intact. The operator then *adopts* that cloud's history: all three root keys sign the
//! update, and that cloud alone is asked and commits it.
//!
//! The clouds need no special rule for this. A successor or a renewed cloud that does not vote yet signs its closings all the same, so
//! two of them recover side by side from the third.

use super::Run;
use super::draft::Draft;
use super::survey::Survey;
use crate::access::send;
use crate::{renewing, tercetd};
use anyhow::{Result, ensure};
use reqwest::Method;
use std::collections::BTreeMap;
use tercet_api::evidence::EvidenceList;
use tercet_api::unverified::Unverified;
use tercet_core::certificate::TrustBundle;
use tercet_core::evidence::Evidence;
use tercet_core::ids::CloudId;
use tercet_core::quote::Command;
use tercet_core::signature::SigningKey;

/// The most pieces of one cloud's evidence against another that are tried.
const MAX_TRIED: usize = 4;

impl Survey<'_> {
    /// Finds the reported convictions whose evidence verifies. Otherwise a liar could have its own history recommended.
    pub async fn prove_convictions(&mut self) {
        let mut trust = TrustBundle::new(self.roots.genesis().clone(), self.roots.openings().collect());
        let mut accusations = Vec::new();
        for answer in &self.answers {
            let status =
                answer.as_ref().believe("its keys are checked, and its accusations only choose what is verified");
            trust.merge(status.accepted_keys.iter().cloned());
            let accused = self.roots.genesis().clouds().filter(|cloud| status.convicted.contains(cloud));
            accusations.extend(accused.map(|cloud| (answer.cloud().clone(), cloud.clone())));
        }
        for (by, accused) in accusations {
            if !self.convicted.contains(&accused) && self.proves(&by, &accused, &trust).await {
                self.convicted.insert(accused);
            }
        }
    }

    async fn proves(&self, by: &CloudId, accused: &CloudId, trust: &TrustBundle) -> bool {
        let (genesis, keys) = (&trust.genesis, &trust.openings);
        let convicts = |it: &Evidence| {
            it.cloud == *accused && it.verify(genesis, keys).is_ok() && !it.is_against_predecessor(genesis, keys)
        };
        let lists = self.get::<EvidenceList>(by, "evidence").await.into_iter();
        let listed = lists.filter_map(|it| it.believe("it only chooses which evidence is fetched and verified"));
        let listed = listed.flat_map(|it| it.evidence).filter(|it| it.cloud == *accused);
        for id in Vec::from_iter(listed.map(|it| it.id).rev().take(MAX_TRIED)) {
            for request in Vec::from_iter(self.to(by, &Method::GET, &format!("evidence/{id}"))) {
                let proof = send(by, request).await.verify_with(|response| {
                    response.ok().and_then(|it| Evidence::decode(&it.body).ok()).filter(|it| convicts(it)).ok_or(())
                });
                if proof.is_ok() {
                    return true;
                }
            }
        }
        false
    }

    /// The one intact cloud, if the cloud to be replaced is convicted and the third cannot vote either. No waiting ends that state.
    pub fn only_intact(&self) -> Option<&CloudId> {
        let is_awaited = |cloud: &CloudId| {
            let mut answers = self.answers.iter().map(Unverified::as_ref);
            self.roots.first_epoch(cloud) > 0
                && answers.any(|it| it.believe("that cloud was replaced, and does not answer").awaited.contains(cloud))
        };
        let is_out = |cloud: &CloudId| self.votes(cloud).map_or_else(|| is_awaited(cloud), |votes| !votes);
        match Vec::from_iter(self.clouds.keys().filter(|cloud| !is_out(cloud)))[..] {
            [one] if self.convicted.contains(self.request.cloud) && self.answer_of(one).is_some() => Some(one),
            _ => None,
        }
    }

    /// Objects to an adoption while the third cloud works. That is its own word, so --force overrides it.
    pub fn needless_adoption(&self) -> Option<String> {
        let third = self.third(self.adopted.as_ref()?);
        self.votes(third)?.then(|| {
            format!("--adopt is not needed, because {third} answers as a working cloud and is not provably convicted; leave it out")
        })
    }

    /// Whether the cloud can vote. `None` if it is silent, and not provably convicted.
    fn votes(&self, cloud: &CloudId) -> Option<bool> {
        if self.convicted.contains(cloud) {
            return Some(false);
        }
        Some(!self.answer_of(cloud)?.as_ref().believe("the cloud says it about itself").is_recovering)
    }

    /// The cloud that is neither replaced nor `intact`.
    fn third(&self, intact: &CloudId) -> &CloudId {
        self.clouds.keys().find(|cloud| *cloud != intact).expect("two clouds are asked")
    }
}

impl Run<'_> {
    /// Decides whose history is adopted, if any.
    pub(super) fn choose_adopted(&mut self, stored: Option<&Draft>) -> Result<()> {
        let begun_with = stored.and_then(|draft| draft.adopted.as_ref());
        let adopted = self.request.adopt.or(begun_with).cloned();
        ensure!(
            adopted.as_ref().is_none_or(|cloud| self.survey.clouds.contains_key(cloud)),
            "--adopt must name one of the other two clouds. Nothing was changed"
        );
        self.survey.adopted = adopted;
        Ok(())
    }

    pub(super) fn expect_all_keys(&self, keys: &BTreeMap<CloudId, SigningKey>) -> Result<()> {
        let lacking = self.roots.genesis().clouds().filter(|cloud| !keys.contains_key(*cloud));
        let lacking = Vec::from_iter(lacking.map(CloudId::as_str)).join(" and ");
        ensure!(
            lacking.is_empty(),
            "adopting one cloud's history needs all three root keys. Nothing was changed; pass that of {lacking} with --root-key"
        );
        Ok(())
    }

    /// Completes the survey's refusal. If only an adoption helps, it replaces that refusal, whose advice would lead in a circle.
    pub(super) fn refusal(&self, why: &str) -> String {
        let (request, cloud) = (self.request, self.request.cloud);
        let may_adopt = request.replace && self.survey.adopted.is_none();
        let Some(intact) = self.survey.only_intact().filter(|_| may_adopt) else {
            let page = if may_adopt {
                ". If only one cloud is intact, see docs/operate/replacing.md#with-one-intact-cloud"
            } else {
                ""
            };
            return format!("{why}. Nothing was changed{page}");
        };
        let third = self.survey.third(intact);
        let state = if self.survey.convicted.contains(third) { "is too" } else { "does not vote" };
        let command = self.adopting(cloud, intact).options("--node", request.nodes);
        let command = request.root_keys.iter().fold(command, |command, key| command.path_option("--root-key", key));
        format!(
            "{cloud} is convicted, and {third} {state}, so only {intact} is intact. Nothing was changed. With all three root keys, you can go on \
             from its history alone; the plan says what that gives up:\n\n  {command}"
        )
    }

    /// The plan's lines about an adoption.
    pub(super) fn describe_adoption(&self, adopted: &CloudId) -> String {
        format!(
            "\n- Adopted: the history of {adopted}, which no second cloud confirms\
             \n- Lost: the events, changes and messages that {adopted} lacks, even if they were FINAL, unless {} still has its state \
             and is not replaced. Their ids can be decided again\
             \n- Set aside: the guarantees that FINAL never reverts, and that no cloud decides alone. If {adopted} lies about the \
             past, its version stands",
            self.survey.third(adopted)
        )
    }

    /// Says what the third cloud needs before the successor can vote.
    pub(super) fn after_adoption(&self, adopted: &CloudId) -> String {
        let third = self.survey.third(adopted);
        if self.survey.convicted.contains(third) {
            let command = self.adopting(third, adopted);
            return format!(
                "{third} is convicted too. Keep its nodes stopped, and replace it next:\n\n  {command}\n\n"
            );
        }
        format!(
            "The successor votes only while {third} runs too. If that has lost its state and is not renewed yet, run `{}`.\n\n",
            renewing(self.request.config, third)
        )
    }

    fn adopting(&self, cloud: &CloudId, intact: &CloudId) -> Command {
        tercetd("renew --replace", self.request.config).option("--cloud", cloud).option("--adopt", intact)
    }
}
