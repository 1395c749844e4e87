//! Actions take two steps. A GET request builds a [`Plan`] and shows it; the server keeps that plan under a random token. A POST request
//! with the token runs exactly that plan, once. The token also protects against cross-site request forgery.

use crate::lock;
use crate::prelude::*;
use futures::future::BoxFuture;
use serde_json::Value;
use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;
use tercet::loopback;
use tercet::plan::{Action, Guarded, Losses};
use tercet_api::objects::Standing;
use tokio::time::Instant;

/// The most plans that wait for confirmation, and the most results that are kept.
const MAX_KEPT: usize = 64;
const PLAN_KEPT: Duration = Duration::from_secs(600);
/// How long a result stays above the page that the user returned to.
const RESULT_KEPT: Duration = Duration::from_secs(120);
/// The longest reason, in bytes.
const MAX_WHY_BYTES: usize = 256;

type Run = Box<dyn FnOnce(String) -> BoxFuture<'static, Result<String, Failure>> + Send>;

/// What an action will do, and the code that does it.
pub struct Plan {
    title: String,
    body: Html,
    confirm: String,
    back: Href,
    asks_why: bool,
    /// Or why the clouds would refuse it.
    run: Result<Run, String>,
}

impl Plan {
    /// `run` gets the user's reason, and returns a message for the user.
    pub fn new<F, Fut>(title: impl Into<String>, body: Html, confirm: impl Into<String>, run: F) -> Self
    where
        F: FnOnce(String) -> Fut + Send + 'static,
        Fut: Future<Output = Result<String, Failure>> + Send + 'static,
    {
        let run: Run = Box::new(move |why| Box::pin(run(why)));
        Self { title: title.into(), body, confirm: confirm.into(), back: Href::default(), asks_why: true, run: Ok(run) }
    }

    /// A change of declared objects, which two clouds have checked in a dry run. It fails if an object changes before it is confirmed.
    pub async fn change(
        view: &View,
        title: impl Into<String>,
        confirm: impl Into<String>,
        mut edits: Vec<Edit>,
    ) -> Result<Self, Failure> {
        let (title, client, author) = (title.into(), view.client().clone(), view.author()?);

        let mut body = Vec::new();
        for edit in &mut edits {
            let changed = edit.changes();
            let warning = match client.guard_edit(edit, false).await? {
                Guarded::Allowed(Some(why)) if changed && !edit.changes() => return Err(Failure::invalid(why)),
                Guarded::Allowed(warning) => warning,
                Guarded::Refused(why) => return Err(Failure::invalid(why)),
            };
            body.push(render(edit, warning.as_deref(), &client.edit_losses(edit).await));
        }
        let body = html! { @for edit in body { (edit) } };

        let refusal = client.check_edits(&author, &edits).await?;
        let done = format!("{title}: the change is in force.");
        let mut plan = Self::new(title, body, confirm, move |why| async move {
            match client.apply_edits(&author, &edits, &why).await?.standing {
                Standing::InForce => Ok(done),
                Standing::Waiting => Err(Failure::unavailable(
                    "A cloud accepted the change, but it is not in force yet, and may still be dropped or refused. Check the Changes page.",
                )),
            }
        });
        if let Some(refusal) = refusal {
            plan.run = Err(refusal.to_string());
        }
        Ok(plan)
    }

    /// The page that the user returns to.
    #[must_use]
    pub fn back(self, back: impl Into<Href>) -> Self {
        Self { back: back.into(), ..self }
    }

    /// An explanation above the rest.
    #[must_use]
    pub fn note(self, note: impl ToHtml) -> Self {
        Self { body: html! { div { (note) } (self.body) }, ..self }
    }

    /// For an action that records no reason.
    #[must_use]
    pub fn without_reason(self) -> Self {
        Self { asks_why: false, ..self }
    }
}

/// Every field that the edit changes, a guard's warning, and the losses.
fn render(edit: &Edit, warning: Option<&str>, losses: &Losses) -> Html {
    let [before, after] = [edit.held(), edit.after.clone()].map(|spec| spec.map(Value::Object));
    html! {
        p.row {
            @match edit.action() {
                Action::Create => (badge(Tone::Ok, "create")),
                Action::Delete => (badge(Tone::Bad, "delete")),
                Action::Change => (badge(Tone::Info, "change")),
            }
            b { (text(&edit.id)) }
        }
        (difference_up_to(usize::MAX, &edit.id.kind, before.as_ref(), after.as_ref()))
        @for effect in edit.effects().iter().filter(|it| !losses.all.contains(it)) { p { "As a result, " (prose(effect)) "." } }
        @if let Some(warning) = warning { (notice(Tone::Warn, html! { "Note that " (prose(warning)) "." })) }
        @for loss in &losses.all {
            (notice(Tone::Bad, html! { b { "This loses data or money: " } (prose(loss)) "." }))
        }
    }
}

/// Values under random tokens. The oldest one makes room.
struct Kept<T> {
    entries: Mutex<VecDeque<(String, Instant, T)>>,
    lifetime: Duration,
}

impl<T> Kept<T> {
    fn new(lifetime: Duration) -> Self {
        Self { entries: Mutex::default(), lifetime }
    }

    fn put(&self, value: T) -> String {
        let (mut entries, token) = (lock(&self.entries), loopback::token());
        if entries.len() == MAX_KEPT {
            entries.pop_front();
        }
        entries.push_back((token.clone(), Instant::now() + self.lifetime, value));
        token
    }

    fn is_under((known, until, _): &(String, Instant, T), token: &str) -> bool {
        loopback::same(known, token) && Instant::now() < *until
    }

    fn take(&self, token: &str) -> Option<T> {
        let mut entries = lock(&self.entries);
        let index = entries.iter().position(|entry| Self::is_under(entry, token))?;
        entries.remove(index).map(|(.., value)| value)
    }
}

/// The plans that wait for confirmation, and the results of those that ran.
pub struct Actions {
    plans: Kept<(Run, Href)>,
    results: Kept<Result<String, Failure>>,
}

impl Actions {
    pub fn new() -> Self {
        Self { plans: Kept::new(PLAN_KEPT), results: Kept::new(RESULT_KEPT) }
    }

    /// The page on which the user confirms a plan.
    pub fn offer(&self, plan: Plan) -> Page {
        let Plan { title, body, confirm, back, asks_why, run } = plan;
        let body = html! {
            div.narrow { (card("Plan", html! {
                (body)
                @match run {
                    Ok(run) => form.confirm method="post" action="confirm" {
                        input type="hidden" name="plan" value=(self.plans.put((run, back.clone())));
                        @if asks_why {
                            label.field { span { "Reason (optional)" } input type="text" name="why" maxlength=(MAX_WHY_BYTES) autocomplete="off"; }
                        }
                        div.row { button.button.primary { (confirm) } a.button href=(back) { "Cancel" } }
                    },
                    Err(refusal) => {
                        (notice(Tone::Bad, html! { b { "The clouds would refuse this. " } (prose(&refusal)) }))
                        p { a.button href=(back) { "Back" } }
                    }
                }
            })) }
        };
        Page::new(title, body).lead("Nothing has changed yet.").still()
    }

    /// Runs the plan that a submitted form names, and returns the page that shows the result.
    pub async fn confirm(&self, form: &Href) -> Result<Href, Failure> {
        let why = form.get("why").unwrap_or_default().trim().to_owned();
        if why.len() > MAX_WHY_BYTES || why.contains(char::is_control) {
            let message = format!("The reason must be one line of at most {MAX_WHY_BYTES} bytes. Nothing was changed.");
            return Err(Failure::invalid(message));
        }
        let (run, back) = self.plans.take(form.get("plan").unwrap_or_default()).ok_or_else(|| {
            Failure::forbidden(
                "This plan was confirmed already or has expired, so it did not run now. Start the action again.",
            )
        })?;
        // In a task of its own, so that closing the tab does not stop it halfway.
        let result = tokio::spawn(run(why)).await.unwrap_or_else(|error| Err(Failure::unavailable(error)));
        Ok(back.with("done", self.results.put(result)))
    }

    pub fn result(&self, token: &str) -> Option<Result<String, Failure>> {
        let entries = lock(&self.results.entries);
        entries.iter().find(|entry| Kept::is_under(entry, token)).map(|(.., result)| result.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(actions: &Actions) -> Href {
        let plan = Plan::new("Do it", html! {}, "Do", |why| async move { Ok(why) });
        let page = actions.offer(plan).body.into_string();
        let token = page.split("name=\"plan\" value=\"").nth(1).unwrap().split('"').next().unwrap();
        Href::default().with("plan", token)
    }

    #[tokio::test]
    async fn a_plan_runs_once_and_survives_a_reason_that_is_too_long() {
        let actions = Actions::new();
        let form = offered(&actions);
        assert!(actions.confirm(&Href::default()).await.is_err());
        assert!(actions.confirm(&form.clone().with("why", "é".repeat(200))).await.is_err());
        let back = actions.confirm(&form.clone().with("why", " late ")).await.unwrap();
        assert_eq!(actions.result(back.get("done").unwrap()).unwrap().unwrap(), "late");
        assert!(actions.confirm(&form).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_plan_does_not_run() {
        let actions = Actions::new();
        let form = offered(&actions);
        tokio::time::sleep(PLAN_KEPT).await;
        assert!(actions.confirm(&form).await.is_err());
    }
}
