//! The steps that apply a configuration or end the process.

use kit::{Answer, Json as _, Process, Program, Signal, Value, eventually};
use nix::unistd::Pid;

use super::operator::{Refusal, Walk, shows};
use crate::common::{RUN, under};

/// Has a command take its standard error for the journal, as systemd does (systemd.exec(5)).
/// Not for `run`, which would then write to this machine's journal.
const AS_UNIT: &str = r#"exec env JOURNAL_STREAM="$(stat -L -c %d:%i /proc/self/fd/2)" "$0" "$@""#;
const RELOAD: &str = "reload --config rustbalance.toml";

impl Walk {
    pub(super) fn check(&mut self) -> bool {
        let answer = self.place.run("check");
        self.is_checked = self.accepts("check", &answer);
        self.is_checked
    }

    /// Stops the process if it runs, and starts one.
    pub(super) fn restart(&mut self) -> bool {
        self.stop();
        self.is_edited = false;
        self.started_with = self.edition;
        let program = Program::start(&mut self.place.command(RUN));
        self.process = Some(Process::of(program, &self.place));
        let has_ended = || self.process.iter().any(|process| process.ended().is_some());
        let count = self.configuration().services.len();
        eventually("each service is served or withheld", 90, || {
            has_ended() || self.served().len() + self.withheld().len() == count
        });
        if let Some(process) = self.process.take_if(|process| process.ended().is_some()) {
            let answer = process.finish(90);
            self.check_log("the output of a failed start", &process.log());
            if self.accepts("restart", &answer) {
                self.report(3, "`run` ends with 0 at once", answer.err);
            }
            return false;
        }
        let reasons = self.withheld();
        if let Some(reason) = reasons.iter().find(|reason| !reason.contains('`')) {
            self.report(5, "a service is withheld without advice", reason);
        }
        if !reasons.is_empty() {
            self.refusal = Some(Refusal { step: "restart", reasons });
        }
        true
    }

    pub(super) fn reload(&mut self, is_unit: bool) -> Option<bool> {
        self.process.as_ref()?;
        self.is_edited = false;
        let mut command = if is_unit {
            under(&self.place, ["sh", "-c", AS_UNIT], RELOAD)
        } else {
            self.place.command(RELOAD)
        };
        let answer = Answer::of(&mut command);
        if is_unit {
            self.check_log(
                "the output of the unit's reload",
                &format!("{}{}", answer.out, answer.err),
            );
        }
        if !self.accepts(if is_unit { "journal-reload" } else { "reload" }, &answer) {
            return Some(false);
        }
        let count = self.configuration().services.len();
        let is_applied =
            || self.served().iter().filter(|one| one.edition == self.edition).count() == count;
        let lacks_route = self.configuration().route() > self.editions[self.started_with].route();
        if lacks_route || !shows(is_applied) {
            self.report(3, "`reload` exits with 0, and has not applied all", answer.out);
        }
        Some(true)
    }

    /// Without a Tor network, a new process that has passed its checks and made its keys waits for
    /// a directory. It is killed there, and the old process has to go on as it was.
    pub(super) fn upgrade(&mut self) -> Option<bool> {
        let process = self.process.as_ref()?;
        let upgrade = Program::start(&mut process.command("upgrade"));
        // The first of these lines has the version, and the others have the progress.
        let waits = || upgrade.out().matches("new process: ").count() > 1;
        eventually("the upgrade is refused or waits", 120, || upgrade.ended().is_some() || waits());
        let is_accepted = waits();
        let children = process.proc(&format!("task/{}/children", process.pid()));
        for child in children.split_whitespace().filter_map(|id| id.parse().ok()) {
            // It may have ended meanwhile.
            let _ = nix::sys::signal::kill(Pid::from_raw(child), Signal::SIGKILL);
        }
        let answer = upgrade.finish(90);
        Some(is_accepted || self.accepts("upgrade", &answer))
    }

    pub(super) fn kill(&mut self) -> Option<bool> {
        self.process.take()?.kill();
        Some(true)
    }

    pub(super) fn stop(&mut self) {
        if let Some(process) = self.process.take() {
            process.stop(90);
            self.check_log("the log", &process.log());
        }
    }

    /// Returns the reason for each service that the process withholds.
    fn withheld(&self) -> Vec<String> {
        let status = self.status();
        let all = status["withheld"].as_array().into_iter().flatten();
        all.map(|one| format!("service {}: {}", one["name"], one["reason"].text())).collect()
    }

    /// Returns whether a command has succeeded, and otherwise remembers its reasons.
    fn accepts(&mut self, step: &'static str, answer: &Answer) -> bool {
        if answer.code != 0 {
            let reasons = answer.err.lines().filter_map(error_in).collect();
            self.refusal = Some(Refusal { step, reasons });
        }
        answer.code == 0
    }
}

/// Returns the text of a message or of a line of the log, unless it is a warning or less.
fn error_in(line: &str) -> Option<String> {
    match line.parse::<Value>() {
        Ok(entry) if entry["level"] == "ERROR" => Some(entry["fields"]["message"].text().into()),
        Ok(_) => None,
        Err(_) => (!line.contains("warning: ")).then(|| line.to_owned()),
    }
}
