//! The argument types of `circuit`, frozen as the library's API has released them: without `list`.

use rustbalance_types::stream::CircuitId;

use super::conversion::{Released, implement, released_parent};
use crate::args::{CircuitArgs, CircuitSubcommand, Target, VerdictArgs};

released_parent! {
    /// Arguments of `circuit`.
    ReleasedCircuitArgs from CircuitArgs { command: ReleasedCircuitCommand }
}

/// The subcommands of `circuit`.
#[derive(Clone, Debug)]
pub enum ReleasedCircuitCommand {
    Ban(VerdictArgs),
    Prefer(VerdictArgs),
    Forget { circuit: CircuitId, target: Target },
    Close { circuit: CircuitId, target: Target },
}

impl Released for ReleasedCircuitCommand {
    type Current = CircuitSubcommand;

    const SUBCOMMANDS: &[&str] = &["ban", "prefer", "forget", "close"];

    fn from_current(current: CircuitSubcommand) -> Option<Self> {
        Some(match current {
            CircuitSubcommand::Ban(args) => Self::Ban(args),
            CircuitSubcommand::Prefer(args) => Self::Prefer(args),
            CircuitSubcommand::Forget { circuit, target } => Self::Forget { circuit, target },
            CircuitSubcommand::Close { circuit, target } => Self::Close { circuit, target },
            CircuitSubcommand::List { .. } => return None,
        })
    }

    fn into_current(self) -> CircuitSubcommand {
        match self {
            Self::Ban(args) => CircuitSubcommand::Ban(args),
            Self::Prefer(args) => CircuitSubcommand::Prefer(args),
            Self::Forget { circuit, target } => CircuitSubcommand::Forget { circuit, target },
            Self::Close { circuit, target } => CircuitSubcommand::Close { circuit, target },
        }
    }
}

implement!(Subcommand for ReleasedCircuitCommand);
