//! `tercet queue`: the subcommands, and how they name and open a queue.

mod consume;
mod peek;
mod pipe;
mod publish;
mod stats;
mod tidy;

use clap::{Args, Subcommand};
use tercet::queues::{Queue, QueueName};
use tercet::{Context, OneCloud};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::session::{DEFAULT_WAIT, Globals, TenantArgs};
use tercet_core::declared::ObjectId;
use tercet_core::queues::{QUEUE_POLICY, QueuePolicySpec};

/// Publish and consume messages across clouds
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Publish one message, or a file of messages
    Publish(publish::Publish),
    /// Print messages, or run a command for each
    Consume(consume::Consume),
    /// Show messages and what they wait for, without consuming them
    Peek(peek::Peek),
    /// Show the dead letters
    Dead(peek::Dead),
    /// Move dead letters back into the queue
    Redrive(tidy::Redrive),
    /// Discard messages permanently
    Purge(tidy::Purge),
    /// Show each queue's home and message counts
    #[command(visible_alias = "list")]
    Stats(stats::Stats),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Publish(command) => publish::run(globals, &command).await,
        Command::Consume(command) => consume::run(globals, &command).await,
        Command::Peek(command) => peek::peek(globals, &command).await,
        Command::Dead(command) => peek::dead(globals, &command).await,
        Command::Redrive(command) => tidy::redrive(globals, &command).await,
        Command::Purge(command) => tidy::purge(globals, &command).await,
        Command::Stats(command) => stats::run(globals, &command).await,
    }
}

#[derive(Debug, Args)]
struct Named {
    /// The queue, as TENANT/NAME or NAME
    #[arg(value_name = "QUEUE")]
    queue: String,
    #[command(flatten)]
    tenant: TenantArgs,
}

fn name(queue: &str, tenant: &TenantArgs, context: &Context) -> Result<QueueName, Failure> {
    let whole = if queue.contains('/') { queue.to_owned() } else { format!("{}/{queue}", tenant.tenant(context)?) };
    whole.parse().map_err(Failure::usage)
}

/// The retry budget for queue requests. It outlasts a failover of the queue's home cloud, and the longest wait for a
/// quorum.
const PATIENCE: std::time::Duration = DEFAULT_WAIT;

impl Named {
    async fn open(&self, globals: &Globals) -> Result<Queue, Failure> {
        let context = globals.context()?;
        let name = name(&self.queue, &self.tenant, &context)?;
        Ok(globals.interactive(&context, PATIENCE)?.queue(&context, &name.to_string()).await?)
    }

    /// The cloud that a command which only reads asks, and the queue's name.
    fn reader(&self, globals: &Globals) -> Result<(OneCloud, QueueName), Failure> {
        let context = globals.context()?;
        let client = globals.interactive(&context, PATIENCE)?;
        Ok((globals.one_cloud(&client), name(&self.queue, &self.tenant, &context)?))
    }

    /// Requires `--cloud` if the queue has targets, because each of them has its own deliveries and dead letters.
    async fn open_at_cloud(&self, globals: &Globals) -> Result<Queue, Failure> {
        let queue = self.open(globals).await?;
        if queue.fans_out() {
            globals.required_cloud(&format!("each target cloud delivers its own copy of queue {}", queue.name()))?;
        }
        Ok(queue)
    }

    /// Like [`Self::open_at_cloud`], and says so if the dead letters move to another queue.
    async fn open_dead_letters(&self, globals: &Globals) -> Result<Queue, Failure> {
        let queue = self.open_at_cloud(globals).await?;
        let (name, cloud) = (queue.name(), queue.settling());
        let policy = cloud.client().agreed_object(&ObjectId::new(QUEUE_POLICY, name.to_string())).await.ok().flatten();
        let policy = policy.and_then(|it| serde_json::from_value::<QueuePolicySpec>(it.into_inner().spec?).ok());
        if let Some(target) = policy.and_then(|it| it.dead_letter_queue) {
            let target = QueueName { tenant: name.tenant.clone(), queue: target };
            tercet::tell!(
                "the dead letters of {name} move to queue {target}; this command leaves out those that are there"
            );
        }
        Ok(queue)
    }
}

/// Awaits `work`, and prints a notice if it takes long.
async fn slowly<T>(work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    if let Ok(done) = tokio::time::timeout(std::time::Duration::from_secs(4), &mut work).await {
        return done;
    }
    tercet::tell!("still trying: the queue is full, or is waiting for a cloud (see `tercet queue stats`)");
    work.await
}
