//! Gives a stopped test cluster of three one-node clouds a long history, for `tests/renewal`. It applies the commands of a
//! real run to the nodes' states, without Raft and the network. A third of the blocks have a cut, and the others a change.
//!
//!     grow_register CLUSTER-FILE ADMINISTRATOR-KEY HEIGHT

#[path = "../../state-machine/tests/clouds/ordering.rs"]
mod ordering;

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::{json, value::to_raw_value};
use std::path::Path;
use std::sync::Arc;
use tercet_core::audit::{self, CUT, CUT_NAME, Cut, Derivation, MAX_ADVANCE};
use tercet_core::command::{Command, Entry};
use tercet_core::content::Content;
use tercet_core::declared::ObjectId;
use tercet_core::events::{self, Submission};
use tercet_core::fact::Fact;
use tercet_core::ids::{EventKey, RequestId, TenantId};
use tercet_core::mirrors;
use tercet_core::register::change::{Change, Operation};
use tercet_core::register::driver::Input;
use tercet_core::register::{self, motion::DesiredState};
use tercet_core::signature::SigningKey;
use tercet_core::state::State;
use tercet_core::tenants::TenantSignature;
use tercet_core::time::{Millis, WallMillis};
use tercet_core::transparency::SignedNote;
use tercetd_host::config::{Config, STATE_DIR};
use tercetd_host::keys::load_signing_key;
use tercetd_raft::Overlay;
use tercetd_storage::{Engine, refs};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

struct Cloud {
    config: Config,
    key: SigningKey,
    engine: Arc<dyn Engine>,
    rows: Overlay,
    state: State,
}

fn main() -> Result<()> {
    let [_, file, key, height] = &Vec::from_iter(std::env::args())[..] else { bail!("see tests/renewal") };
    let (author, height) = (load_signing_key(key.as_ref())?, height.parse()?);
    let open = |node| Cloud::open(file.as_ref(), node);
    let mut clouds = [open("aws-1")?, open("azure-1")?, open("gcp-1")?];
    let at = clouds[0].state.register().last_link(&clouds[0].rows)?.context("the register is empty")?.time;
    let (mut round, mut proposed) = (clouds[0].state.own_size() as usize, 0);
    while clouds[0].state.register().head().results.height < height {
        round += 1;
        let last = audit::last_cut(&clouds[0].rows)?.map(|it| it.cut).unwrap_or_default();
        let entry = &mut clouds[round / 300 % 3];
        if round % 3 == 0 && last.number >= proposed {
            let key = EventKey::new("", round.to_string())?;
            let (tenant, content_type, payload) = (TenantId::new("jobs")?, "application/json".into(), b"{}".into());
            let content = Content { tenant, key, attributes: Vec::new(), content_type, payload, supersedes: None };
            entry.submit(Submission { content, signature: None }, at)?;
            let wishes = vec![clouds[0].next_cut(&last)?];
            let propose = Command::Register(register::Command::Move { at, wishes });
            clouds[0].apply(propose.clone())?;
            send(&mut clouds, 0, at)?;
            clouds[1].apply(propose)?;
            proposed = last.number + 1;
        } else {
            entry.submit(entry.change(&author, round)?, at)?;
        }
        for from in [1, 2, 0].repeat(3) {
            clouds[from].lead(at)?;
            send(&mut clouds, from, at)?;
        }
    }
    clouds.iter_mut().try_for_each(Cloud::flush)
}

/// Sends one cloud's new leaves, and its message about the register, to both others.
fn send(clouds: &mut [Cloud; 3], from: usize, at: WallMillis) -> Result<()> {
    let body = clouds[from].state.note_body().context("a cloud has no epoch")?;
    let note = SignedNote { signatures: vec![body.sign(&clouds[from].config.node, &clouds[from].key)], body };
    for to in (0..3).filter(|to| *to != from) {
        let (Cloud { state, rows, .. }, origin) = (&clouds[from], &note.body.origin);
        let held = clouds[to].state.log_size(&origin.cloud, &origin.epoch).unwrap_or(0);
        let chunks = Vec::from_iter(state.log_chunk(rows, &origin.cloud, held, &note)?);
        clouds[to].apply(Command::Mirrors(mirrors::Command::Ingest { chunks, bodies: Vec::new() }))?;

        let [sender, receiver] = clouds.get_disjoint_mut([from, to])?;
        let message = sender.state.register().message(&sender.state, &sender.rows)?.unwrap_or_default();
        if let Some(report) = ordering::report(&receiver.state, sender.state.me(), &message) {
            receiver.order(report, at)?;
        }

        let fetched = ordering::fetch((&receiver.state, &receiver.rows), (&sender.state, &sender.rows), &message)?;
        let bodies = [fetched.listed, fetched.announced].concat();
        let bodies = (!bodies.is_empty()).then_some(Input::Listed(bodies));
        fetched.inputs.into_iter().chain(bodies).try_for_each(|input| receiver.order(input, at))?;
    }
    Ok(())
}

impl Cloud {
    fn open(file: &Path, node: &str) -> Result<Self> {
        let (config, keys) = Config::load(file, &node.parse()?)?;
        let engine = tercetd_storage::open(config.engine, &config.data_dir.join(STATE_DIR))?;
        let (rows, entry) = (Overlay::open(&engine)?, config.cloud());
        while rows.pages.fill_filter()? {}
        let state = State::load(config.directory.genesis.clone(), entry.cloud.clone(), entry.region.clone(), &rows)?;
        Ok(Self { config, key: keys.signing, engine, rows, state })
    }

    fn apply(&mut self, command: Command) -> Result<()> {
        let entry = Entry { at: Millis(self.state.now().0 + 1), request_id: None, command };
        let applied = self.state.apply(0, &entry, &mut self.rows)?;
        let is_refusal = |fact: &Fact| matches!(fact, Fact::Register(register::Fact::ChangeDone { refused: true, .. }));
        ensure!(!applied.facts.iter().any(is_refusal), "a change was refused");
        applied.reply.map(drop).map_err(|refusal| anyhow!("{refusal}"))
    }

    fn submit(&mut self, item: Submission, created_at: WallMillis) -> Result<()> {
        self.apply(Command::Events(events::Command::Submit { created_at, items: vec![item] }))
    }

    fn order(&mut self, input: Input, at: WallMillis) -> Result<()> {
        self.apply(Command::Register(register::Command::Order { at, input: Box::new(input) }))
    }

    /// Does what is due on a leader.
    fn lead(&mut self, at: WallMillis) -> Result<()> {
        if self.state.register().due().is_some_and(|due| due <= self.state.now()) {
            self.apply(Command::Register(register::Command::Go { at }))?;
        }
        while let Some(signed) = ordering::signatures(&self.state, &[(self.config.node.clone(), self.key.clone())]) {
            self.order(signed, at)?;
        }
        while let Some(next) = audit::unlisted(&self.rows)? {
            let page = self.derive(&next.before, &next.cut)?.page(&self.rows, next.next)?;
            self.apply(Command::Audit(audit::Command::Append(page)))?;
        }
        if self.rows.active_bytes() > 16 << 20 { self.flush() } else { Ok(()) }
    }

    /// Writes the next version of one of 100 values.
    fn change(&self, author: &SigningKey, round: usize) -> Result<Submission> {
        let id = ObjectId::new("value", format!("jobs/last-{}", round % 100));
        let before = register::object(&self.rows, &id)?;
        let spec = json!({ "force": before.as_ref().map_or(1, |it| it.version + 1), "text": round.to_string() });
        let (replaces, spec) = (before.map(|it| it.hash(&id)), Some(to_raw_value(&spec)?));
        let operations = vec![Operation { kind: id.kind, name: id.name, replaces, spec }];
        let (after, nonce) = (self.state.register().head().results.height, RequestId([0; 16]));
        let content =
            Change { after, key: author.public(), nonce, operations, roots: Vec::new(), why: "job".into() }.content();
        let signature = Some(TenantSignature::sign(self.state.cloud().fed, &content.hash(), author));
        Ok(Submission { content, signature })
    }

    fn next_cut(&self, last: &Cut) -> Result<DesiredState> {
        let derived = self.derive(last, &audit::draft(&self.state, &self.rows, last, MAX_ADVANCE)?)?;
        let id = ObjectId::new(CUT, CUT_NAME);
        let replaces = register::object(&self.rows, &id)?.map(|it| it.hash(&id));
        Ok(DesiredState {
            id,
            replaces,
            spec: Some(serde_json::to_vec(derived.cut())?),
            why: String::new(),
            fresh_ms: 5_000,
        })
    }

    fn derive(&self, before: &Cut, cut: &Cut) -> Result<Derivation> {
        let mut derivation = Derivation::new(&self.state, &self.rows, before, cut)?.context("leaves are missing")?;
        while !derivation.step(&self.state, &self.rows)? {}
        Ok(derivation)
    }

    fn flush(&mut self) -> Result<()> {
        let (changed, hot) = (self.rows.freeze(), self.state.hot_rows());
        self.rows.pages.commit(&[refs(&hot), changed.all()].concat(), true, &mut |rows| self.engine.commit(rows))?;
        self.rows.thaw();
        Ok(())
    }
}
