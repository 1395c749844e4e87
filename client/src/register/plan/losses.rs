//! Finds the data and the money that an edit loses. The kind's descriptor knows the losses that follow from the specs alone. Those
//! of messages and charges depend on the cluster's state, and count unless a quorum of clouds rules them out.

use super::{Action, Edit};
use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::Problem;
use crate::{Agreed, OneCloud};
use serde::de::DeserializeOwned;
use std::time::Duration;
use tercet_api::kinds::{self, Spec};
use tercet_api::queues::{HELD_MESSAGES, QueueStats};
use tercet_core::billing::{CUSTOMER, Charge, CustomerSpec, Money, Month};
use tercet_core::queues::{QUEUE, QueueName, QueueSpec, Stage};
use tercet_core::quote::shown;
use tercet_core::rejection::Code;
use tercet_core::services::kind::SERVICE;

/// How long a plan waits for a count. A queue whose home is down must not delay it for long.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// What a message says of a plan with losses.
pub const LOSES: &str = "loses or exposes data, or loses money";

/// The data and the money that an edit loses, each as a clause for a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Losses {
    /// All losses. A plan with any should be confirmed.
    pub all: Vec<String>,
    /// Those that depend on the cluster's state, and so are not among [`Edit::effects`].
    pub observed: Vec<String>,
}

#[doc(hidden)]
impl Client {
    /// Finds what an edit loses. It does not fail: a loss that the clouds cannot rule out is reported.
    pub async fn edit_losses(&self, edit: &Edit) -> Losses {
        let observed = match edit.id.kind.as_str() {
            QUEUE if edit.action() == Action::Create => self.revived_messages(edit).await,
            QUEUE => self.lost_messages(edit).await,
            SERVICE => Some(self.exposed_credentials(edit).await),
            CUSTOMER => {
                Some(Vec::from_iter(self.lost_charges(edit).await.into_iter().flatten().chain(repriced_month(edit))))
            }
            _ => None,
        };
        let observed = observed.unwrap_or_default();

        let kind = kinds::find(&edit.id.kind);
        let certain = kind.map(|kind| kind.losses(&edit.id, edit.held().as_ref(), edit.after.as_ref()));
        Losses { all: [certain.unwrap_or_default(), observed.clone()].concat(), observed }
    }

    /// The messages of a deleted queue, which would be delivered to the consumers of the new one.
    async fn revived_messages(&self, edit: &Edit) -> Option<Vec<String>> {
        edit.before.as_ref()?;
        let name: &QueueName = &edit.id.name.parse().ok()?;
        let read = |cloud: OneCloud| async move {
            let is_held =
                |it: &Problem| (it.code == Code::UnknownQueue.as_str()).then(|| it.extra.contains_key(HELD_MESSAGES));
            cloud.queue_stats(name).await.map(|stats| stats.map(|_| true)).or_else(|error| error.recover(is_held))
        };

        let client = self.with_patience(Patience::interactive(COUNT_TIMEOUT));
        let is_empty = client.quorum("the deleted queue's messages", read).await.is_ok_and(|is_held| !*is_held);
        (!is_empty)
            .then(|| vec!["the messages of the deleted queue are delivered again, unless you then purge them".into()])
    }

    async fn lost_messages(&self, edit: &Edit) -> Option<Vec<String>> {
        let before: QueueSpec = typed(edit.held())?;
        let name: QueueName = edit.id.name.parse().ok()?;
        if edit.after.is_none() {
            let held = |stats: &QueueStats| {
                let counts = Stage::HELD.iter().filter_map(|stage| stats.messages.get(stage));
                counts.copied().fold(0, u64::saturating_add)
            };
            let count = self.count_messages(&name, held).await?;
            return Some(vec![format!("its messages are no longer delivered: {count}")]);
        }

        let after: QueueSpec = typed(edit.after.clone())?;
        let clouds = self.clouds().iter().map(|cloud| &cloud.name);
        let removed = Vec::from_iter(clouds.filter(|it| before.is_target(it) && !after.is_target(it)));

        let mut losses = Vec::new();
        for target in removed {
            let count = self.count_messages(&name, |stats| stats.behind.get(target).copied().unwrap_or(0)).await;
            losses.extend(count.map(|count| format!("{target} loses its unacknowledged messages: {count}")));
        }
        Some(losses)
    }

    /// Words for a number of messages, or `None` if a quorum of clouds counts none.
    async fn count_messages(&self, name: &QueueName, count: impl Fn(&QueueStats) -> u64) -> Option<String> {
        let client = self.with_patience(Patience::interactive(COUNT_TIMEOUT));
        let read = |cloud: OneCloud| async move { cloud.queue_stats(name).await };

        let agreed = client.quorum_by("the queue's messages", read, |stats| Some(count(stats) > 0)).await;
        if agreed.as_ref().is_ok_and(|(has_any, _)| !**has_any) {
            return None;
        }

        // The clouds' counts differ while messages flow, so the user's preferred cloud gives the number.
        let counted = client.one_cloud(&Route::Any).queue_stats(name).await.ok().and_then(|stats| {
            let cloud = stats.cloud().clone();
            let count = count(&stats.believe("the count is only shown, under the cloud's name"));
            (count > 0).then(|| format!("{count}, according to {cloud}"))
        });
        Some(counted.unwrap_or_else(|| "an unknown number".into()))
    }

    async fn lost_charges(&self, edit: &Edit) -> Option<Vec<String>> {
        let before: CustomerSpec = typed(edit.held())?;
        let mut dropped = match edit.after.clone() {
            // A deleted customer still gets the invoice of this month.
            None => Vec::from_iter(before.charges.into_iter().filter(|it| it.month > Month::of(crate::clock::now()))),
            after => dropped_charges(before.charges, typed::<CustomerSpec>(after)?.charges),
        };
        if dropped.is_empty() {
            return None;
        }

        // A closed month's invoice keeps its lines, and customers are told to remove those charges.
        let read = |cloud: OneCloud| async move { Ok(cloud.metering().await?.map(|it| it.open_month)) };
        let open = self.quorum("the open month", read).await.ok().and_then(Agreed::into_inner);
        dropped.retain(|charge| open.is_none_or(|open| charge.month >= open));

        let loss = |Charge { month, text, amount, .. }| {
            format!("the charge {} of {amount} for {month} is dropped", shown(&text))
        };
        Some(dropped.into_iter().map(loss).collect())
    }
}

/// A downgrade that is dated in a month which has begun charges for usage that was included when it was made.
fn repriced_month(edit: &Edit) -> Option<String> {
    let (before, after): (CustomerSpec, CustomerSpec) = (typed(edit.held())?, typed(edit.after.clone())?);
    let month = after.terms_from.filter(|from| Some(*from) != before.terms_from)?.month();

    let lowers = kinds::lowers_included(edit.held().as_ref(), edit.after.as_ref());
    (lowers && month <= Month::of(crate::clock::now()))
        .then(|| format!("usage of {month} that was included when it was made is charged"))
}

/// The charges of `before` that `after` lacks. A charge is only corrected if one with its month and text, and an amount, remains.
fn dropped_charges(mut before: Vec<Charge>, mut after: Vec<Charge>) -> Vec<Charge> {
    let is_corrected =
        |old: &Charge, new: &Charge| old.month == new.month && old.text == new.text && new.amount != Money::ZERO;
    let pairings: [fn(&Charge, &Charge) -> bool; 2] = [Charge::eq, is_corrected];

    for is_pair in pairings {
        before.retain(|old| after.iter().position(|new| is_pair(old, new)).map(|at| after.remove(at)).is_none());
    }
    before
}

fn typed<T: DeserializeOwned>(spec: Option<Spec>) -> Option<T> {
    tercet_api::tolerant::from_value(&spec?.into()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_charge_is_dropped_unless_it_stays_or_is_corrected() {
        let charges = |list: &[(&str, &str, &str)]| -> Vec<Charge> {
            let charge =
                |(month, text, amount): &(&str, &str, &str)| json!({ "month": month, "text": text, "amount": amount });
            list.iter().map(|it| serde_json::from_value(charge(it)).unwrap()).collect()
        };
        let setup = ("2027-01", "setup", "500");

        for (before, after, dropped) in [
            (&[setup][..], &[("2027-01", "support", "20")][..], 1),
            (&[setup], &[("2027-01", "support", "20"), setup], 0),
            (&[setup], &[("2027-01", "setup", "450")], 0),
            (&[setup], &[("2027-01", "setup", "0")], 1),
            (&[setup], &[("2027-01", "support", "500")], 1),
            (&[setup], &[("2027-02", "setup", "500")], 1),
            (&[setup, setup], &[setup], 1),
        ] {
            assert_eq!(dropped_charges(charges(before), charges(after)).len(), dropped, "{before:?} to {after:?}");
        }
    }
}
