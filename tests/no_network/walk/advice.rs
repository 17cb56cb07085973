//! Follows the advice of a refusal, which is its first span in backticks, and repeats the step that
//! was refused. If the advice gives a protection up, the operator has asked for that.

use std::process::Command;

use kit::{Answer, Words as _};

use super::configuration::{Access, Configuration};
use super::operator::{Refusal, Walk};

/// The result of trying a span.
enum Attempt {
    /// The refusal has to be gone now.
    Done,
    /// Nothing is left to judge.
    Over,
    /// The span is neither a command nor a line for a table that its sentence names.
    Unusable,
}

impl Walk {
    pub(super) fn follow(&mut self, refusal: &Refusal) -> bool {
        let Some(reason) = refusal.reasons.iter().find(|reason| reason.contains('`')) else {
            return self.take_edits_back();
        };
        // A later span may still lead on, to states that the walk would otherwise not reach.
        for span in reason.split('`').skip(1).step_by(2) {
            let topic = Vec::from_iter(span.words().into_iter().take_while(|word| is_plain(word)));
            let topic = topic.join(" ");
            match self.attempt(span, &topic, reason) {
                Attempt::Done => {
                    self.perform(refusal.step);
                    if self.refusal.as_ref().is_some_and(|again| again.reasons.contains(reason)) {
                        self.report(5, &format!("`{topic}` does not end its refusal"), reason);
                    }
                    return true;
                }
                Attempt::Over => return true,
                Attempt::Unusable => {
                    self.report(5, &format!("`{topic}` cannot be followed as printed"), reason);
                }
            }
        }
        self.take_edits_back()
    }

    /// Returns to the configuration that the process serves.
    fn take_edits_back(&mut self) -> bool {
        let served = self.served();
        served.first().is_some_and(|one| self.edit(self.editions[one.edition].clone()))
    }

    fn attempt(&mut self, span: &str, topic: &str, reason: &str) -> Attempt {
        match *span.words() {
            // No upgrade ends without a Tor network, and a restart applies the same.
            ["rustbalance", "upgrade", ..] => {
                self.perform("restart");
                Attempt::Over
            }
            // The command would ask for the passphrase.
            ["rustbalance", "vault", "unlock", ..] => {
                let passphrase = self.model.keys.values().find_map(|key| key.passphrase.clone());
                match passphrase.and_then(|passphrase| self.unlock(&passphrase)) {
                    Some(true) => Attempt::Done,
                    _ => Attempt::Over,
                }
            }
            // Only commands on files are run. Another could reach a service of this machine.
            ["rustbalance", "key", ..] | ["rm", ..] => self.run_advice(span, topic, reason),
            _ => match with_line(self.configuration(), span, reason) {
                Some(new) => {
                    self.edit(new);
                    Attempt::Done
                }
                None => Attempt::Unusable,
            },
        }
    }

    fn run_advice(&mut self, line: &str, topic: &str, reason: &str) -> Attempt {
        let had_membership = self.place.has("state/cluster.json");
        let path = std::env::var("PATH").unwrap_or_default();
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).env("PATH", format!("{}:{path}", self.outside.name("bin")));
        let answer = Answer::of(self.place.enter(&mut shell));
        if answer.code != 0 {
            self.report(5, &format!("`{topic}` fails"), format!("{reason}\n{}", answer.err));
            return Attempt::Over;
        }
        if had_membership && !self.place.has("state/cluster.json") {
            self.end_membership();
        }
        Attempt::Done
    }
}

/// Returns whether a word is the same in each instance of some advice: no path and no value.
fn is_plain(word: &str) -> bool {
    word.chars().all(|letter| letter.is_ascii_alphabetic() || "_-.[]".contains(letter))
}

/// Puts a line of TOML into the table that `reason` names, or removes a key if it says so.
fn with_line(configuration: &Configuration, line: &str, reason: &str) -> Option<Configuration> {
    if line == "direct_links" && reason.contains("remove `direct_links`") {
        return configuration.edited(&["direct-links", "off"], 0);
    }
    let (key, value) = line.parse::<toml::Table>().ok()?.into_iter().next()?;
    let mut quoted = reason.split('"').skip(1).step_by(2);
    let name = quoted.find(|name| configuration.service(name).is_some());
    let mut new = configuration.clone();
    match (key.as_str(), value) {
        ("direct_links", toml::Value::Boolean(true)) if reason.contains("top") => {
            new.has_direct_links = true;
        }
        ("public", toml::Value::Boolean(true)) if reason.contains("[service.clients]") => {
            new.service_mut(name?)?.access = Access::Public;
        }
        ("key", toml::Value::String(path)) => {
            new.service_mut(name?)?.key = Some(path);
        }
        _ => return None,
    }
    Some(new)
}
