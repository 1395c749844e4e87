//! Publishes a job, then consumes the queue. Declare the queue first, as described in `docs/use/queues.md`.
//!
//! ```sh
//! cargo run -p tercet --example jobs -- post/jobs
//! ```

use std::time::Duration;
use tercet::client::Patience;
use tercet::{Client, Context, queues};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let name = std::env::args().nth(1).ok_or("which queue? Name it as TENANT/QUEUE")?;
    let context = Context::find(None, &std::env::current_dir()?)?;
    let client = Client::new(&context, None, Patience::interactive(Duration::from_secs(60)))?;
    let jobs = client.queue(&context, &name).await?;

    jobs.send(&serde_json::json!({ "resize": "cat.png" })).await?;
    while let Some(job) = jobs.receive(1, Duration::from_secs(1)).await?.pop() {
        println!("{}: {}", job.id, String::from_utf8_lossy(&queues::payload(&job)?));
        jobs.acknowledge(&job).await?;
    }
    Ok(())
}
