//! Runs the readable scenario scripts in `tests/scenarios/`: three clouds, what is sent between
//! them, and what each of them then knows. `UPDATE_GOLDENFILES=1` rewrites the expected output.

use crate::clouds::{Clouds, NAMES, id};
use goldenscript::{Command, Context};
use std::error::Error;
use std::fmt::Write as _;
use tercet_core::certificate::Certificate;
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::rules::RULES;
use tercet_core::transparency::Verdict;

struct Script(Clouds);

impl Default for Script {
    fn default() -> Self {
        Self(Clouds::buffering(RULES))
    }
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let mut next = |what: &str| {
            let argument = args.next_pos().ok_or(format!("{} needs {what}", command.name));
            argument.map(str::to_owned)
        };
        let clouds = &mut self.0;
        let mut out = String::new();
        match command.name.as_str() {
            // submit CLOUD EVENT PAYLOAD: a client submits at a cloud.
            "submit" => {
                let (cloud, event, payload) = (next("a cloud")?, next("an event")?, next("a payload")?);
                match clouds.submit(&cloud, tenant(context), &event, &payload) {
                    Ok(receipt) => writeln!(out, "{}", if receipt.new { "new" } else { "existing" })?,
                    Err(rejection) => writeln!(out, "{}", rejection.code().as_str())?,
                }
            }
            // confirm|reject CLOUD EVENT PAYLOAD: an operator decides.
            "confirm" | "reject" => {
                let verdict = if command.name == "confirm" { Verdict::Confirm } else { Verdict::RejectOperator };
                let (cloud, event, payload) = (next("a cloud")?, next("an event")?, next("a payload")?);
                match clouds.decide(&cloud, &event, &payload, verdict) {
                    Ok(_) => writeln!(out, "done")?,
                    Err(rejection) => writeln!(out, "{}", rejection.code().as_str())?,
                }
            }
            // log CLOUD TO [via=CLOUD]: sends one log, as far as its note reaches.
            "log" => {
                let (log, to) = (next("a log")?, next("a receiver")?);
                let via = args.take_key("via").unwrap_or(&log);
                writeln!(out, "{:?}", clouds.send_log(&id(&log), via, &to))?;
            }
            // send FROM TO: everything that one has, once.
            "send" => {
                let (from, to) = (next("a sender")?, next("a receiver")?);
                clouds.send(&from, &to);
            }
            // exchange CLOUD...: these talk until nobody has news.
            "exchange" => {
                let labels: Vec<String> = std::iter::from_fn(|| args.next_pos()).map(str::to_owned).collect();
                clouds.exchange(&labels.iter().map(String::as_str).collect::<Vec<_>>());
            }
            // show EVENT [CLOUD...]: level, marks and votes.
            "show" => {
                let event = next("an event")?;
                let labels: Vec<String> = std::iter::from_fn(|| args.next_pos()).map(str::to_owned).collect();
                let labels = if labels.is_empty() { NAMES.map(String::from).to_vec() } else { labels };
                for label in labels {
                    writeln!(out, "{label}: {}", clouds.show(&label, tenant(context), &event))?;
                }
            }
            // heads: every cloud's view of every log.
            "heads" => {
                for (label, (_, state)) in &clouds.clouds {
                    for log in NAMES.map(id) {
                        let Some(head) = state.head(&log) else { continue };
                        let by: Vec<String> = NAMES.iter().map(|by| state.audited(&log, &id(by)).to_string()).collect();
                        let flag = if state.is_flagged(&log) { " FLAGGED" } else { "" };
                        let epoch = state.opening(&log).map_or(0, |opening| opening.number);
                        writeln!(
                            out,
                            "{label} holds {log} epoch {epoch} size {} (audited {}){flag}",
                            head.size,
                            by.join("/")
                        )?;
                    }
                }
            }
            // certificate CLOUD EVENT: builds it there, and verifies it from its bytes alone.
            "certificate" => {
                let (cloud, event) = (next("a cloud")?, next("an event")?);
                let note = clouds.note(&cloud).ok_or("no note")?;
                let (entry, state) = &clouds.clouds[&cloud];
                let key = EventKey::new("", event)?;
                match state.certificate(&entry.records, &note, &TenantId::new(tenant(context))?, &key)? {
                    None => writeln!(out, "none")?,
                    Some(certificate) => {
                        let verified = Certificate::verify(&certificate.bytes(), &clouds.trust())?;
                        writeln!(
                            out,
                            "{:?} by {:?}, audited by {:?}",
                            verified.level, verified.voters, verified.auditors
                        )?;
                    }
                }
            }
            // evidence CLOUD: what it can prove, each verified from its bytes alone.
            "evidence" => {
                let (cloud, state) = &clouds.clouds[&next("a cloud")?];
                for proof in state.evidence(&cloud.records)? {
                    proof.verify(&clouds.genesis, &clouds.trust().openings)?;
                    let lie = format!("{:?}", proof.lie);
                    let kind = lie.split('(').next().unwrap_or_default();
                    writeln!(out, "{} lied: {kind}", proof.cloud)?;
                }
            }
            // prove FROM TO: they compare what a third cloud showed them; TO takes the proof of a fork.
            "prove" => {
                let (from, to) = (next("one cloud")?, next("another")?);
                clouds.investigate(&from, &to);
            }
            // testify FROM TO: TO asks what convicted clouds told FROM.
            "testify" => {
                let (from, to) = (next("who is asked")?, next("who asks")?);
                clouds.send_testimony(&from, &to);
            }
            // rules VERSION: the script starts with a cluster under these older rules.
            "rules" => *clouds = Clouds::buffering(next("a version")?.parse()?),
            // twin CLOUD: a second copy with the same keys, named with -twin.
            "twin" => clouds.twin(&next("a cloud")?),
            // lose CLOUD: all its state and keys; it comes back, with a new epoch not open yet.
            "lose" => clouds.lose(&next("a cloud")?),
            // forget CLOUD: the opening of its latest epoch is lost where clouds are renewed.
            "forget" => clouds.forget(&next("a cloud")?),
            // replace CLOUD: the others commit its replacement, and its successor starts without any state.
            "replace" => clouds.replace(&next("a cloud")?),
            // rotate CLOUD: it opens a new epoch with fresh keys and loses nothing.
            "rotate" => clouds.rotate(&next("a cloud")?),
            // rekey CLOUD, rekey-unchanged CLOUD: it commits its next signer set, with a fresh key or with its old one.
            "rekey" | "rekey-unchanged" => match clouds.rekey(&next("a cloud")?, command.name == "rekey") {
                Ok(_) => writeln!(out, "done")?,
                Err(rejection) => writeln!(out, "{}", rejection.code().as_str())?,
            },
            // learn CLOUD: it learns every signer set there is.
            "learn" => clouds.learn_signers(&next("a cloud")?),
            // signers CLOUD OF: the serial of the set that signed the latest note which CLOUD holds of OF.
            "signers" => {
                let (cloud, of) = (next("a cloud")?, next("a log")?);
                writeln!(out, "{:?}", clouds.clouds[&cloud].1.serial_in_use(&id(&of)))?;
            }
            // reopen CLOUD: the lost cloud opens its new epoch.
            "reopen" => clouds.reopen(&next("a cloud")?),
            // introduce CLOUD: it learns every epoch there is.
            "introduce" => clouds.introduce_all(&next("a cloud")?),
            other => return Err(format!("unknown command {other}").into()),
        }
        Ok(out)
    }
}

fn tenant(context: &Context) -> &str {
    context.prefix.as_deref().unwrap_or("shop")
}

#[test]
fn a_convicted_clouds_audit_seals_what_both_others_voted_for_without_review() {
    let mut clouds = Clouds::buffering(RULES);
    let level = |clouds: &Clouds| clouds.show("aws", "shop", "order-2").lines().next().unwrap().to_owned();
    clouds.twin("gcp");
    clouds.submit("gcp", "shop", "order-1", "A").unwrap();
    clouds.submit("gcp-twin", "shop", "order-1", "B").unwrap();
    clouds.send_log(&id("gcp"), "gcp", "aws");
    clouds.send_log(&id("gcp"), "gcp-twin", "azure");
    clouds.exchange(&["aws", "azure"]);
    assert!(clouds.clouds["aws"].1.is_flagged(&id("gcp")));

    clouds.submit("aws", "shop", "order-2", "C").unwrap();
    clouds.exchange(&["aws", "azure"]);
    assert_eq!(level(&clouds), "FINAL");
    for (log, to) in [("aws", "gcp"), ("azure", "gcp"), ("gcp", "aws")] {
        clouds.send_log(&id(log), log, to);
    }
    assert_eq!(level(&clouds), "SEALED");
}

macro_rules! scenarios {
    ($($name:ident),* $(,)?) => {
        $(#[test]
        fn $name() {
            let path = concat!("tests/scenarios/", stringify!($name), ".script");
            goldenscript::run(&mut Script::default(), path).expect("the scenario runs as written");
        })*

        #[test]
        fn every_script_is_run() {
            let listed = [$(concat!(stringify!($name), ".script")),*];
            for entry in std::fs::read_dir("tests/scenarios").expect("the folder exists") {
                let name = entry.expect("readable").file_name().into_string().expect("UTF-8");
                assert!(listed.contains(&name.as_str()), "{name} is not listed in scenarios.rs");
            }
        }
    };
}

scenarios!(
    an_event_becomes_final_and_sealed,
    a_cloud_is_down,
    two_clouds_are_cut_and_the_third_relays,
    the_same_id_with_other_content,
    the_same_content_at_two_clouds,
    operators_confirm_and_reject,
    three_different_votes_are_quarantined,
    an_unaudited_vote_causes_no_quarantine,
    an_unaudited_vote_quarantines_under_rules_8,
    a_cloud_votes_twice,
    a_cloud_forks_its_log,
    a_fork_goes_on_while_it_is_proven,
    a_fork_is_proven_before_it_is_audited,
    a_cloud_is_restored_from_an_old_copy,
    a_lost_cloud_comes_back,
    a_lost_cloud_hears_the_closings_first,
    a_lost_cloud_is_known_better_by_one,
    a_cloud_loses_its_state_twice,
    two_clouds_lose_their_state,
    two_branches_of_one_size_hold_the_same_vote,
    a_certificate_rests_on_a_liars_later_note,
    a_certificate_rests_on_what_a_liar_told_another_cloud,
    a_note_of_one_branch_proves_nothing_of_the_other,
    a_cloud_loses_its_state_before_anybody_hears_of_its_new_epoch,
    a_renewed_cloud_answers_again,
    a_cloud_is_renewed_from_an_old_list_of_epochs,
    a_cloud_says_less_to_each_than_to_the_other,
    a_cloud_replaces_its_keys,
    retired_keys_extend_no_mirror,
    a_fork_across_two_signer_sets_convicts,
    a_forked_cloud_is_replaced,
);
