//! An exchange of member lists: one frame in each direction, with all lists and root updates of its sender. Lists are signed, so any node with a
//! certificate of this cluster may take part: a new node that the receiver has never heard of, and a removed one that does not know it yet.

use super::Members;
use crate::env::Connection;
use crate::peer::{PeerClient, StreamHandler};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::members::MemberLists;
use tercet_core::codec;
use tercet_core::ids::NodeId;
use tokio::time::timeout;

/// How long an exchange may take once the connection is open.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest frame that is decoded: three full lists with the longest names and addresses, and root updates that
/// keep all signer sets.
const MAX_LISTS_BYTES: usize = 2 << 20;

pub async fn exchange(members: &Members, peers: &PeerClient, node: &NodeId) -> io::Result<()> {
    let mut connection = peers.open_member_lists(node).await?;
    let both = async {
        send(members, &mut connection).await?;
        receive(members, &mut connection).await
    };
    timeout(EXCHANGE_TIMEOUT, both).await?
}

/// Answers only after storing what it received, so the answer confirms that.
pub(crate) fn handler(members: Members) -> StreamHandler {
    Arc::new(move |mut connection| {
        let members = members.clone();
        Box::pin(async move {
            let both = async {
                receive(&members, &mut connection).await?;
                send(&members, &mut connection).await?;
                // Closing first could discard the answer.
                connection.source.recv().await
            };
            // The node that dialled tries again.
            let _ = timeout(EXCHANGE_TIMEOUT, both).await;
        })
    })
}

async fn send(members: &Members, connection: &mut Connection) -> io::Result<()> {
    let MemberLists { lists, root_updates, .. } = members.lists();
    connection.sink.send(codec::encode(&(lists, root_updates)).into()).await
}

async fn receive(members: &Members, connection: &mut Connection) -> io::Result<()> {
    let frame = connection.source.recv().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    if frame.len() > MAX_LISTS_BYTES {
        return Err(io::Error::other(format!("the member lists exceed {MAX_LISTS_BYTES} bytes")));
    }
    let (lists, updates) = codec::decode(&frame).map_err(io::Error::other)?;
    members.adopt(updates, lists).inspect_err(|error| crate::error!("cannot store the member lists: {error}"))
}
