//! The checks of `rustbalance doctor`, which looks for problems that an onion service would have on
//! this machine. Each check returns a [`Finding`]. No check starts the service or writes a file.

pub mod capacity;
pub mod machine;

use rustbalance_types::capacity::CapacityPlan;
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

/// Reports how many sets of guards see this machine's address. Warns if there are several although
/// the relays are not weighted, because further sets then add little bandwidth.
pub fn guards(plan: CapacityPlan) -> Finding {
    let stacks = plan.stacks;
    let links = if stacks == 1 { "link" } else { "links" };
    match plan.guard_sets() {
        0 | 1 => {
            let text = format!("one set of guards, as a tor daemon has; {stacks} {links} to it");
            finding(Grade::Ok, "guards", text)
        }
        sets if plan.is_weighted => {
            finding(Grade::Ok, "guards", format!("{stacks} stacks have {sets} sets of guards"))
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
    use super::{CapacityPlan, Grade, guards};

    #[test]
    fn sets_of_guards_are_counted() {
        let with = |stacks, sources, is_weighted| {
            let one = guards(CapacityPlan {
                instances: 8,
                stacks,
                sources,
                is_weighted,
                has_explicit_stacks: true,
            });
            (one.grade, one.text)
        };
        assert_eq!(with(1, 1, false).0, Grade::Ok);
        assert_eq!(with(4, 4, false).0, Grade::Ok);
        assert_eq!(with(4, 1, true).0, Grade::Ok);
        let (grade, text) = with(4, 1, false);
        assert!(grade == Grade::Warn && text.contains("4 sets"), "{text}");
        let (grade, text) = with(5, 2, false);
        assert!(grade == Grade::Warn && text.contains("3 sets"), "{text}");
    }
}
