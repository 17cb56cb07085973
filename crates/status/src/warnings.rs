//! Sentences on what needs the operator although no running service has failed for it. `status`,
//! `top`, the dashboard and `doctor` show them.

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
    let restarted = status.last_restarted_task.as_ref().map(|name| {
        format!("the task `{name}` has panicked, and was started again; please report this bug")
    });
    let lost = (status.tasks_lost_total > 0).then(|| {
        "a task of the control core has panicked and ended; please report this bug, and run \
         `rustbalance upgrade` if the service fails"
            .to_owned()
    });
    let keys = status.cluster.iter().flat_map(|cluster| cluster.key_warnings.iter().cloned());
    let own = [files, protocols, restarted, lost].into_iter().flatten();
    let withheld = status.withheld.iter().map(ToString::to_string);
    withheld.chain(own).chain(keys).chain(status.reload.warnings()).collect()
}
