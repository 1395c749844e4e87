//! Raises a local alert for each object of the register that this node could not put into force. The alert ends with the object's next
//! version. It runs on every node, because each one applies objects itself.

use tercet_core::alerts::Severity;
use tercet_core::fact::Fact;
use tercet_core::register;
use tercetd_raft::Replica;
use tokio::sync::broadcast::error::RecvError;

const NOT_IN_FORCE: &str = "not-in-force";

pub async fn run(replica: &Replica) {
    let (alerts, mut facts) = (replica.local_alerts(), replica.facts());
    loop {
        let batch = match facts.recv().await {
            Ok(batch) => batch,
            Err(RecvError::Lagged(_)) => continue,
            Err(RecvError::Closed) => return,
        };
        for fact in &batch.facts {
            match fact {
                Fact::Register(register::Fact::ObjectChanged { kind, name, .. }) => {
                    alerts.clear(&format!("{name}.{kind}"), NOT_IN_FORCE);
                }
                Fact::Register(register::Fact::ObjectNotHere { kind, name, why }) => {
                    let message = format!("{kind} {name} is declared but not in force on this cloud: {why}");
                    alerts.raise(&format!("{name}.{kind}"), NOT_IN_FORCE, Severity::High, message);
                }
                _ => {}
            }
        }
    }
}
