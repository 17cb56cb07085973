//! Sentences on what needs the operator although no service has failed for it. `status`, `top`, the
//! dashboard and `doctor` show them.

use crate::FullStatus;

/// Returns a sentence for each such matter.
pub fn of_process(status: &FullStatus) -> Vec<String> {
    let files = status.open_files.filter(|files| files.refusing).map(|files| {
        format!(
            "the limit of {} open files is reached, so streams are refused; raise it \
             (LimitNOFILE=, ulimit -n)",
            files.limit
        )
    });
    let protocols = status.network.missing_protocols.as_ref().map(|names| {
        format!("Tor asks for the subprotocols {names}, which this version lacks; upgrade it")
    });
    let keys = status.cluster.iter().flat_map(|cluster| cluster.key_warnings.iter().cloned());
    files.into_iter().chain(protocols).chain(keys).chain(status.reload.warnings()).collect()
}
