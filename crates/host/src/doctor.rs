//! The checks of `rustbalance doctor`, which looks for problems that an onion service would have on
//! this machine. Each check returns a [`Finding`]. No check starts the service or writes a file.

pub mod capacity;
pub mod machine;

use serde::Serialize;

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Grade {
    /// No problem was found.
    Ok,
    /// The service will work, but worse than it could.
    Warn,
    /// The service will not work.
    Fail,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The severity.
    pub grade: Grade,
    /// The name of the check, such as `clock`.
    pub what: &'static str,
    /// A description of the result. Advice for the operator follows after ` -> `.
    pub text: String,
}

/// Creates a [`Finding`].
pub fn finding(grade: Grade, what: &'static str, text: impl Into<String>) -> Finding {
    Finding { grade, what, text: text.into() }
}

/// Reports how many `sets` of guards see this machine's address, and warns if there are several.
/// `stacks` is the number of Tor stacks (arti's link, guard and circuit managers) that use them.
pub fn guards(stacks: u16, sets: u16) -> Finding {
    let links = if stacks == 1 { "link" } else { "links" };
    match sets {
        0 | 1 => {
            let text = format!("one set of guards, as a tor daemon has; {stacks} {links} to it");
            finding(Grade::Ok, "guards", text)
        }
        sets => {
            let text = format!(
                "{stacks} stacks have {sets} sets of guards: {sets} times as many relays know this \
                 machine's address as with one set -> use fewer stacks, or more source_addresses"
            );
            finding(Grade::Warn, "guards", text)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use rustbalance_config::Config;

    use super::{Grade, guards};

    #[test]
    fn sets_of_guards_are_counted() {
        let with = |stacks: u16, sources: u8| {
            let mut config = Config::from_backends(&[], true);
            config.turbo.source_addresses =
                (1..=sources).map(|last| Ipv4Addr::new(127, 0, 0, last)).collect();
            let one = guards(stacks, config.turbo.guard_sets(stacks));
            (one.grade, one.text)
        };
        assert_eq!(with(1, 0).0, Grade::Ok);
        assert_eq!(with(4, 4).0, Grade::Ok);
        let (grade, text) = with(4, 0);
        assert!(grade == Grade::Warn && text.contains("4 sets"), "{text}");
        let (grade, text) = with(5, 2);
        assert!(grade == Grade::Warn && text.contains("3 sets"), "{text}");
    }
}
