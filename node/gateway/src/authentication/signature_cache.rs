//! Keeps the credential of a connection's last verified request, because the next one almost always has the same.

use super::Principal;
use parking_lot::Mutex;
use stator_aws::sigv4::CachedHeaders;
use std::sync::{Arc, Weak};

/// One connection's cache. It holds at most one entry, and none until a signature has been verified.
///
/// The reference to the principal is weak, so that idle connections do not keep the policies of old revisions.
#[derive(Default)]
pub(crate) struct SignatureCache(Mutex<Option<(Arc<CachedHeaders>, Weak<Principal>)>>);

impl SignatureCache {
    /// Returns the entry. The caller must check that the principal is still current.
    pub(super) fn get(&self) -> Option<(Arc<CachedHeaders>, Arc<Principal>)> {
        let entry = self.0.lock();
        let (headers, principal) = entry.as_ref()?;
        Some((headers.clone(), principal.upgrade()?))
    }

    /// Replaces the entry with the headers of a request that `principal` has signed.
    pub(super) fn set(&self, headers: Arc<CachedHeaders>, principal: &Arc<Principal>) {
        *self.0.lock() = Some((headers, Arc::downgrade(principal)));
    }
}
