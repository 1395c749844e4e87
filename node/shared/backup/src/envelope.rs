//! Carries a backup that the node has encrypted with `age`. The client cannot read it, so frames around the ciphertext tell it whether
//! the backup is complete.

use crate::age::Encryptor;
use crate::frames::{FrameReader, FrameWriter, Kind};
use crate::{Error, Header, parse};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use tercet_core::ids::FedId;

/// What the node says of a backup that it has sent completely.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Receipt {
    pub header: Header,
    pub fed_id: FedId,
    pub events: u64,
}

impl Receipt {
    pub fn new(header: Header, fed_id: FedId, events: u64) -> Self {
        Self { header, fed_id, events }
    }
}

pub struct Writer {
    frames: FrameWriter<Vec<u8>>,
    age: Encryptor,
    receipt: Receipt,
}

impl Writer {
    /// `random` fills its argument with secret random bytes.
    pub fn new(recipients: &[[u8; 32]], receipt: Receipt, random: impl Fn(&mut [u8])) -> io::Result<Self> {
        let ((age, start), mut frames) = (Encryptor::new(recipients, random), FrameWriter::new(Vec::new(), None)?);
        frames.write(Kind::Ciphertext, &start)?;
        Ok(Self { frames, age, receipt })
    }

    /// Encrypts the next bytes of a backup, and returns what to send. `goes_on` is false after its last bytes, or says why it failed.
    pub fn wrap(&mut self, plain: &[u8], goes_on: &Result<bool, String>) -> io::Result<Vec<u8>> {
        self.frames.write(Kind::Ciphertext, &self.age.push(plain))?;
        match goes_on {
            Ok(true) => {}
            Ok(false) => {
                self.frames.write(Kind::Ciphertext, &self.age.finish())?;
                self.frames.write(Kind::Trailer, &serde_json::to_vec(&self.receipt)?)?;
            }
            Err(why) => self.frames.write(Kind::Abort, why.as_bytes())?,
        }
        Ok(std::mem::take(&mut self.frames.out))
    }
}

pub struct Reader<R>(FrameReader<R>);

pub enum Part {
    /// The next bytes of the `age` file.
    Ciphertext(Vec<u8>),
    End(Receipt),
}

impl<R: Read> Reader<R> {
    pub fn new(input: R) -> Result<Self, Error> {
        FrameReader::new(input, None).map(Self)
    }

    pub fn read(&mut self) -> Result<Part, Error> {
        match self.0.read()? {
            (Kind::Ciphertext, bytes) => Ok(Part::Ciphertext(bytes)),
            (Kind::Trailer, json) => self.0.expect_end().and_then(|()| parse(&json, "receipt").map(Part::End)),
            (Kind::Abort, why) => Err(Error::Aborted(String::from_utf8_lossy(&why).into_owned())),
            (Kind::Header | Kind::Rows | Kind::Folder, _) => {
                Err(Error::Invalid("the node did not encrypt it; back up another cloud".into()))
            }
        }
    }
}
