//! `rustbalance turbo`: turns Turbo on or off, sets the number of instances, and waits until it is
//! so.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use super::args::{EXIT_CONFIG, EXIT_FAILED, Target, TurboArgs, TurboChange, TurboCommand};
use super::status::{json, show, socket};
use crate::admin::TurboOrder;
use crate::admin::client::{self, AskError};
use crate::admin::status::{ChosenBy, TurboStatus};
use crate::limits;

/// Run it.
pub fn run(args: &TurboArgs) -> ExitCode {
    match &args.command {
        TurboCommand::On(change) => order(TurboOrder::On, change),
        TurboCommand::Off(change) => order(TurboOrder::Off, change),
        TurboCommand::Set { instances, change } => order(TurboOrder::Set(*instances), change),
        TurboCommand::Reset(change) => order(TurboOrder::Reset, change),
        TurboCommand::Status { json: as_json, target } => status(target, *as_json),
    }
}

/// Show how it is.
fn status(target: &Target, as_json: bool) -> ExitCode {
    let ask = |socket: &Path| client::status(socket).map(|status| status.turbo_status);
    show(target, ask, |turbo| match as_json {
        true => json(turbo),
        false => Ok(human(turbo)),
    })
}

/// How many instances shall serve.
fn wanted(turbo: &TurboStatus) -> u16 {
    if turbo.enabled { turbo.instances } else { 1 }
}

/// For people.
fn human(turbo: &TurboStatus) -> String {
    if turbo.instances_max == 0 {
        return "this process runs no instance whose number could change\n".to_owned();
    }
    let mut text = format!("{}\n{}\n", choice(turbo), reached(turbo));
    text.push_str(match turbo.chosen_by {
        ChosenBy::Configuration => "chosen by the configuration\n",
        ChosenBy::Operator => "chosen while it ran; `rustbalance turbo reset` forgets it\n",
    });
    text
}

/// What was chosen, and what it leads to.
fn choice(turbo: &TurboStatus) -> String {
    let TurboStatus { enabled, instances, cores, .. } = *turbo;
    match (enabled, instances) {
        (false, _) => "Turbo is off: one instance on one core".to_owned(),
        (true, 1) => "Turbo is on: 1 instance".to_owned(),
        (true, _) if instances > cores && cores > 0 => {
            format!("Turbo is on: {instances} instances, which share {cores} cores")
        }
        (true, _) => format!("Turbo is on: {instances} instances, each on a core of its own"),
    }
}

/// How far it is.
fn reached(turbo: &TurboStatus) -> String {
    let (serving, wanted) = (turbo.serving, wanted(turbo));
    let mut text = match (serving == wanted, serving) {
        (true, 1) => "1 serves".to_owned(),
        (true, _) => format!("{serving} serve"),
        (false, _) => format!("{serving} serve now, {wanted} shall"),
    };
    if turbo.leaving > 0 {
        text.push_str(&format!("; {} leave as soon as their streams end", turbo.leaving));
    }
    if !turbo.settled {
        text.push_str("; the descriptors do not say so yet");
    }
    text
}

/// Give an order, and wait until it is so.
fn order(order: TurboOrder, change: &TurboChange) -> ExitCode {
    let socket = match socket(&change.target) {
        Ok(socket) => socket,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(EXIT_CONFIG);
        }
    };
    let ordered = match client::order_turbo(&socket, order) {
        Ok(ordered) => ordered,
        Err(error) => {
            eprintln!("rustbalance: {error}");
            return ExitCode::from(EXIT_FAILED);
        }
    };
    let patience = match change.no_wait {
        true => Duration::ZERO,
        false => Duration::from_secs(limits::TURBO_SECONDS_WAIT_MAX),
    };
    let mut wait = Wait::new(&ordered, Instant::now() + patience);
    let end = wait_for(&socket, &mut wait);
    let text = match change.json {
        true => json(&wait.last).unwrap_or_else(|error| error.to_string()),
        false => human(&wait.last),
    };
    // A reader that has gone wants no more.
    let _ = write!(std::io::stdout(), "{text}");
    match end {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) if change.no_wait => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("rustbalance: {reason}");
            ExitCode::from(EXIT_FAILED)
        }
    }
}

/// Look again and again until the wait ends.
fn wait_for(socket: &Path, wait: &mut Wait) -> Result<(), String> {
    let mut look = Ok(wait.last.clone());
    loop {
        let before = wait.told.clone();
        if let Some(end) = wait.apply(look, Instant::now()) {
            return end;
        }
        if wait.told != before {
            eprintln!("{}", wait.told);
        }
        std::thread::sleep(Duration::from_millis(limits::WATCH_MS));
        look = client::status(socket).map(|status| status.turbo_status);
    }
}

/// A wait until an order is done.
struct Wait {
    /// How many instances the order asks for.
    wanted: u16,
    /// When it ends.
    deadline: Instant,
    /// How it was when we last looked.
    last: TurboStatus,
    /// The last line of progress.
    told: String,
}

impl Wait {
    /// The service has answered `ordered`.
    fn new(ordered: &TurboStatus, deadline: Instant) -> Wait {
        Wait { wanted: wanted(ordered), deadline, last: ordered.clone(), told: String::new() }
    }

    /// Take what a look has found; says how the wait ends, if it does.
    fn apply(
        &mut self,
        look: Result<TurboStatus, AskError>,
        now: Instant,
    ) -> Option<Result<(), String>> {
        match look {
            Ok(turbo) => {
                self.told = reached(&turbo);
                self.last = turbo;
            }
            // It may be restarting: the choice holds in the new process as well.
            Err(error) => self.told = error.to_string(),
        }
        let now_wanted = wanted(&self.last);
        if now_wanted != self.wanted {
            return Some(Err(format!(
                "another command has set the number of instances to {now_wanted} meanwhile"
            )));
        }
        if self.last.settled {
            return Some(Ok(()));
        }
        let seconds = limits::TURBO_SECONDS_WAIT_MAX;
        (now >= self.deadline)
            .then(|| Err(format!("not done after {seconds} s, and it goes on: {}", self.told)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{Wait, human};
    use crate::admin::client::AskError;
    use crate::admin::status::{ChosenBy, TurboStatus};

    /// `serving` of `instances` on two cores.
    fn turbo(instances: u16, serving: u16) -> TurboStatus {
        TurboStatus {
            enabled: true,
            instances,
            instances_max: 256,
            cores: 2,
            chosen_by: ChosenBy::Operator,
            serving,
            leaving: 0,
            settled: instances == serving,
        }
    }

    #[test]
    fn a_wait_ends_when_it_is_so_also_over_a_restart() {
        let begun = Instant::now();
        let mut wait = Wait::new(&turbo(4, 1), begun + Duration::from_secs(60));
        assert_eq!(wait.apply(Ok(turbo(4, 1)), begun), None);
        assert_eq!(wait.told, "1 serve now, 4 shall; the descriptors do not say so yet");
        let silent = AskError::Silent { path: "s".into(), seconds: 10 };
        assert_eq!(wait.apply(Err(silent), begun), None);
        assert!(wait.told.contains("no answer"), "{}", wait.told);
        assert_eq!(wait.apply(Ok(turbo(4, 4)), begun), Some(Ok(())));
    }

    #[test]
    fn a_wait_ends_with_the_reason_when_time_is_up_or_another_order_came() {
        let begun = Instant::now();
        let mut wait = Wait::new(&turbo(4, 1), begun + Duration::from_secs(60));
        let late = wait.apply(Ok(turbo(4, 3)), begun + Duration::from_secs(60));
        let late = late.expect("it ends").expect_err("it is not so");
        assert!(late.contains("3 serve now, 4 shall"), "{late}");
        let other = wait.apply(Ok(turbo(2, 2)), begun).expect("it ends").expect_err("not ours");
        assert!(other.contains("another command"), "{other}");
    }

    #[test]
    fn people_read_what_was_chosen_how_far_it_is_and_who_said_so() {
        let text = human(&turbo(4, 3));
        let expected = "Turbo is on: 4 instances, which share 2 cores\n\
            3 serve now, 4 shall; the descriptors do not say so yet\n\
            chosen while it ran; `rustbalance turbo reset` forgets it\n";
        assert_eq!(text, expected);
        let off =
            TurboStatus { enabled: false, serving: 1, leaving: 2, settled: true, ..turbo(4, 1) };
        assert!(human(&off).starts_with("Turbo is off: one instance on one core\n1 serves; 2 "));
        assert!(human(&TurboStatus::default()).contains("no instance"));
    }
}
