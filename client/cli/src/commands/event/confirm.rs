//! `tercet event confirm`.

use super::AnswerArgs;
use clap::Args;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event confirm order-17 --cloud aws
  tercet event confirm order-17 --cloud aws --source /shop --tenant shop

A cloud votes on an event only once, and the vote cannot be withdrawn.")]
pub struct Confirm {
    #[command(flatten)]
    pub answer: AnswerArgs,
}
