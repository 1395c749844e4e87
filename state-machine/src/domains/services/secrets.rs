//! The secrets that a service names, as variables, as files or for its registry.

use super::container::is_mount_path;
use super::service::ServiceDefinition;
use crate::base::declared::ObjectId;
use crate::base::ids::{HolderId, TenantId};
use std::collections::BTreeSet;

/// The maximum number of variables and files of one service that hold secrets.
const MAX_USES: usize = 64;
const MAX_VARIABLE_BYTES: usize = 128;
const DEFAULT_FILE_MODE: u32 = 0o444;

/// The permissions and owner of a service's secret files in its container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileAccess {
    /// The Unix permission bits of the secret files.
    pub mode: u32,
    pub user: Option<u32>,
    /// The numeric id of the group that owns the secret files, if the service sets one.
    pub group: Option<u32>,
}

impl ServiceDefinition {
    /// The names of the service's secrets, without the tenant.
    pub fn secret_names(&self) -> BTreeSet<&str> {
        let names = self.secrets.values().chain(self.secret_files.values()).chain(&self.registry_secret);
        names.map(String::as_str).collect()
    }

    /// Parses `secret_file_mode` and `secret_file_owner`.
    pub fn secret_file_access(&self) -> Result<FileAccess, String> {
        let mode = self.secret_file_mode.as_ref().map_or(Some(DEFAULT_FILE_MODE), |it| u32::from_str_radix(it, 8).ok());
        let mode = mode.filter(|mode| mode & !0o644 == 0 && mode & 0o400 != 0);
        let mode = mode.ok_or("secret_file_mode must be an octal string such as \"0400\", \"0600\" or \"0640\"")?;
        let Some(owner) = &self.secret_file_owner else { return Ok(FileAccess { mode, user: None, group: None }) };
        let (user, group) = owner.split_once(':').map_or((owner.as_str(), None), |(user, group)| (user, Some(group)));
        let number = |id: &str| {
            let id = id.parse().ok().filter(|id| *id < u32::MAX);
            id.ok_or("secret_file_owner takes numbers, as \"UID\" or \"UID:GID\"; `id USER` in the image prints them")
        };
        Ok(FileAccess { mode, user: Some(number(user)?), group: group.map(number).transpose()? })
    }

    /// Returns the object ids of the service's secrets, or the reason why a container cannot receive them.
    pub(super) fn secret_objects(&self, tenant: &TenantId) -> Result<Vec<ObjectId>, String> {
        if self.secrets.len() + self.secret_files.len() > MAX_USES {
            return Err(format!("secrets and secret_files may have at most {MAX_USES} entries together"));
        }
        self.secrets.keys().try_for_each(|variable| self.check_secret_variable(variable))?;
        self.secret_files.keys().try_for_each(|path| self.check_secret_file(path))?;
        // The error does not quote an invalid secret name, which may be a password that was written there by mistake.
        let object = |name: &str| match HolderId::new(name) {
            Ok(_) => Ok(ObjectId::new("secret", format!("{tenant}/{name}"))),
            Err(_) => Err(format!(
                "secrets, secret_files and registry_secret take the name of a secret without its tenant, never its value: \
                 write \"db\" for the secret {tenant}/db"
            )),
        };
        self.secret_names().into_iter().map(object).collect()
    }

    fn check_secret_variable(&self, variable: &str) -> Result<(), String> {
        let is_name = variable.starts_with(|first: char| !first.is_ascii_digit())
            && variable.len() <= MAX_VARIABLE_BYTES
            && variable.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if !is_name {
            return Err(format!(
                "{variable:?} in secrets is not a variable name; use up to {MAX_VARIABLE_BYTES} letters, digits and '_', not \
                 starting with a digit"
            ));
        }
        if self.env.iter().any(|entry| entry.split('=').next() == Some(variable)) {
            return Err(format!("{variable} is in both env and secrets; remove it from env"));
        }
        Ok(())
    }

    fn check_secret_file(&self, path: &str) -> Result<(), String> {
        if !is_mount_path(path) {
            return Err(format!(
                "{path:?} in secret_files is not a file's path; use an absolute one without `..`, such as /run/secrets/db"
            ));
        }
        let is_below = |other: &str| other.strip_prefix(path).is_some_and(|rest| rest.starts_with('/'));
        let file = self.secret_files.keys().find(|other| is_below(other));
        let volume = self.volumes.iter().map(|volume| &volume.path).find(|other| *other == path || is_below(other));
        match file.or(volume) {
            Some(other) => Err(format!("{path} cannot be a secret file, because {other} needs it as a directory")),
            None => Ok(()),
        }
    }
}
