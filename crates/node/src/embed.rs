//! Convenience functions for programs that embed RustBalance as a library. The binary does not use
//! them.

use crate::running::Running;

impl Running {
    /// The onion addresses of the services, with `.onion`, in the order of [`Running::services`].
    pub fn onions(&self) -> Vec<String> {
        self.progress.borrow().onions.clone()
    }

    /// Wait until every service is published, and return `true`. Returns `false` if the start has
    /// failed or was stopped. There is no time limit: without a network this keeps waiting, and
    /// [`crate::Progress::text`] says why.
    pub async fn ready(&self) -> bool {
        let mut progress = self.progress.clone();
        let outcome = progress.wait_for(|state| state.ready || state.ended.is_some()).await;
        outcome.is_ok_and(|state| state.ended.is_none())
    }

    /// Wait until all services have ended, for any reason; [`crate::Progress::ended`] has the
    /// reason. The future does not borrow `self`, so it can serve as a server's shutdown signal.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut progress = self.progress.clone();
        async move {
            // A closed channel also means that the control core has ended.
            let _ = progress.wait_for(|state| state.ended.is_some()).await;
        }
    }
}

/// Install `ring` as the process's default rustls provider, which TLS to relays needs.
///
/// Call it once, before [`crate::Launch::spawn`], unless the program installs a provider itself.
/// Returns `false`, and changes nothing, if a provider is already installed.
pub fn install_crypto() -> bool {
    rustls::crypto::ring::default_provider().install_default().is_ok()
}
