//! What a page function returns: a page, a file, or the reason why there is neither.

use crate::href::Href;
use axum::http::StatusCode;
use bytes::Bytes;
use maud::Html;
use tercet::Error;
use tercet::error::OperationError;
use tercet::one_cloud::ReplyError;

#[derive(Default)]
pub struct Page {
    pub title: String,
    pub body: Html,
    pub lead: Option<String>,
    pub parent: Option<(String, Href)>,
    pub actions: Option<Html>,
    pub is_still: bool,
    /// A file with its content type, which is sent instead of a page. `title` is its name.
    pub file: Option<(&'static str, Bytes)>,
}

impl Page {
    pub fn new(title: impl Into<String>, body: Html) -> Self {
        Self { title: title.into(), body, ..Self::default() }
    }

    pub fn download(file_name: &str, content_type: &'static str, bytes: impl Into<Bytes>) -> Self {
        const MAX_NAME_CHARS: usize = 100;
        let plain = |char: char| if char.is_ascii_alphanumeric() || "-.".contains(char) { char } else { '_' };
        // The end has the extension.
        let skipped = file_name.chars().count().saturating_sub(MAX_NAME_CHARS);
        let title = file_name.chars().skip(skipped).map(plain).collect();
        Self { title, file: Some((content_type, bytes.into())), ..Self::default() }
    }

    /// One line under the title.
    #[must_use]
    pub fn lead(self, lead: impl Into<String>) -> Self {
        Self { lead: Some(lead.into()), ..self }
    }

    #[must_use]
    pub fn parent(self, label: impl Into<String>, href: impl Into<Href>) -> Self {
        Self { parent: Some((label.into(), href.into())), ..self }
    }

    /// Buttons beside the title.
    #[must_use]
    pub fn actions(self, actions: Html) -> Self {
        Self { actions: Some(actions), ..self }
    }

    /// The page does not update itself.
    #[must_use]
    pub fn still(self) -> Self {
        Self { is_still: true, ..self }
    }
}

/// Why a page cannot be shown, or an action was not done.
#[derive(Debug, Clone)]
pub struct Failure {
    pub status: StatusCode,
    pub message: String,
}

impl Failure {
    pub fn invalid(message: impl ToString) -> Self {
        Self { status: StatusCode::BAD_REQUEST, message: message.to_string() }
    }

    pub fn not_found(message: impl ToString) -> Self {
        Self { status: StatusCode::NOT_FOUND, message: message.to_string() }
    }

    pub fn forbidden(message: impl ToString) -> Self {
        Self { status: StatusCode::FORBIDDEN, message: message.to_string() }
    }

    pub fn unavailable(message: impl ToString) -> Self {
        Self { status: StatusCode::SERVICE_UNAVAILABLE, message: message.to_string() }
    }

    pub fn heading(&self) -> &'static str {
        match self.status {
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::FORBIDDEN => "Not allowed",
            StatusCode::SERVICE_UNAVAILABLE => "No answer",
            _ => "Not possible",
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match &error {
            Error::Refused(problem) => match problem.status {
                401 | 403 => Self::forbidden(error),
                404 => Self::not_found(error),
                500.. => Self::unavailable(error),
                _ => Self::invalid(error),
            },
            Error::Context(_) | Error::Invalid(_) => Self::invalid(error),
            _ => Self::unavailable(error),
        }
    }
}

impl From<ReplyError> for Failure {
    fn from(error: ReplyError) -> Self {
        Error::from(error).into()
    }
}

impl From<OperationError> for Failure {
    fn from(error: OperationError) -> Self {
        match error {
            OperationError::Call(error) => error.into(),
            OperationError::Refused(why) => Self::invalid(why),
            other => Self::unavailable(other),
        }
    }
}
