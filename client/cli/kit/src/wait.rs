//! The values of `--wait`.

use clap::{Args, ValueEnum};
use tercet::Client;
use tercet::events::{Until, Wait};
use tercet_core::ids::TenantId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum WaitArg {
    /// Two of the three clouds voted for the event and audited each other
    Final,
    /// FINAL, and the third cloud audited both votes
    Sealed,
}

impl From<WaitArg> for Wait {
    fn from(wait: WaitArg) -> Self {
        match wait {
            WaitArg::Final => Self::Final,
            WaitArg::Sealed => Self::Sealed,
        }
    }
}

#[derive(Debug, Args)]
pub struct SubmitWait {
    /// What to wait for [default: final, or a copy in two clouds if operators or confirmers decide]
    #[arg(long, value_enum, value_name = "LEVEL")]
    wait: Option<Asked>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Asked {
    /// One cloud has accepted the event, and may still lose it
    None,
    /// Two of the three clouds voted for the event and audited each other
    Final,
    /// FINAL, and the third cloud audited both votes
    Sealed,
}

impl SubmitWait {
    pub async fn until(&self, client: &Client, tenant: &TenantId) -> Until {
        match self.wait {
            None => client.until_durable(tenant).await,
            Some(Asked::None) => Until::Accepted,
            Some(Asked::Final) => Until::Level(Wait::Final),
            Some(Asked::Sealed) => Until::Level(Wait::Sealed),
        }
    }
}
