//! A wrapper that keeps secret values out of logs.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A secret value. It is encoded and compared like its content, but its `Debug` output hides the content.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Secret<T>(pub T);

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}
