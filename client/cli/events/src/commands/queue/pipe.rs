//! What a consumer can tell about the reader of its stdout.

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::fs::{FileType, fstat};
use std::os::fd::AsFd;

/// Whether the reader of stdout has closed the pipe. Then nothing can be printed, and every command that prints would
/// fail.
pub fn reader_is_gone() -> bool {
    let stdout = std::io::stdout();
    let mut asked = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
    poll(&mut asked, PollTimeout::ZERO).is_ok() && asked[0].revents().is_some_and(|it| it.contains(PollFlags::POLLERR))
}

/// Whether stdout is a pipe with bytes that its reader has not taken.
pub fn has_unread_output() -> bool {
    let stdout = std::io::stdout();
    let is_pipe = fstat(&stdout).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo);
    is_pipe && rustix::io::ioctl_fionread(&stdout).is_ok_and(|bytes| bytes > 0)
}
