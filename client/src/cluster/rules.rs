//! The routes that finish an upgrade, by switching the cluster to newer register rules.

use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use reqwest::Method;
use tercet_api::rules::Rules;
use tercet_core::register::switch::Switch;

impl OneCloud {
    /// A cloud's rules, and those that its nodes know. `None` from a node before 0.4.0. Only for administrators.
    pub async fn rules(&self) -> Reply<Option<Rules>> {
        self.find(&Call::get(&["v1", "rules"])).await
    }

    /// Delivers a switch, which the cloud passes on to the others. Check the [`rules`](Self::rules) of all of them first.
    pub async fn switch_rules(&self, switch: &Switch) -> Reply<Rules> {
        self.first_answer(&Call::new(Method::PUT, &["v1", "rules"]).json(switch), |it| it.json()).await
    }
}
