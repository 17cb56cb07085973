//! Caps the cells that a client's circuit has in flight, on both circuit engines.
//!
//! If the path stalls behind the guard, all cells in flight end up in the guard's queue. A guard
//! closes a circuit whose queue reaches a limit, and after five such circuits it refuses our
//! address for an hour (`dos_num_circ_max_outq`). So the congestion window stays below that limit.
//! Messages such as END and SENDME are outside the window, so the cap makes a full queue unlikely,
//! and not impossible.

use tor_netdir::params::{FromInt32Saturating, NetParameters};

use crate::limits;

/// The cells that one SENDME acknowledges on a circuit without congestion control.
const FIXED_SENDME_CELLS: i32 = 100;

/// The limit that applies to one circuit's window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowCap {
    /// The circuit's first relay is a guard.
    Guard,
    /// The circuit's only relay is the rendezvous point, in single onion mode.
    Direct,
    /// The operator has set `cc_cwnd_max`, which holds instead.
    Overridden,
}

impl WindowCap {
    /// Lowers the windows in `params` to the cap.
    pub fn apply(self, params: &mut NetParameters) {
        let queue_cells_max = match self {
            WindowCap::Guard => limits::RELAY_OUTBOUND_QUEUE_CELLS_MAX,
            WindowCap::Direct => limits::RELAY_QUEUE_CELLS_MAX,
            WindowCap::Overridden => return,
        };
        let sendme_cells = params.cc_sendme_inc.get();
        let room = queue_cells_max - limits::ACKNOWLEDGED_AHEAD_CELLS_MAX - sendme_cells;
        let window = (room - room % sendme_cells).max(params.cc_cwnd_min.get());
        let fixed_window = room - room % FIXED_SENDME_CELLS;
        lower(&mut params.cc_cwnd_max, window);
        lower(&mut params.cc_cwnd_init, window);
        // arti applies `cc_cwnd_max` only after slow start, which `cc_ss_max` ends.
        lower(&mut params.cc_ss_max, window);
        lower(&mut params.circuit_window, fixed_window);
    }
}

/// Lowers a parameter to `cells`, if it is above.
fn lower<Parameter>(parameter: &mut Parameter, cells: i32)
where
    Parameter: Copy + Into<i32> + FromInt32Saturating,
{
    *parameter = Parameter::from_saturating(cells.min((*parameter).into()));
}

#[cfg(test)]
mod tests {
    use super::{NetParameters, WindowCap};

    /// Returns the largest window, that of slow start, and the fixed one.
    fn windows(cap: WindowCap, consensus: &str) -> [i32; 3] {
        let mut params = NetParameters::from_map(&consensus.parse().expect("they are parameters"));
        cap.apply(&mut params);
        [params.cc_cwnd_max.get(), params.cc_ss_max.get(), params.circuit_window.get()]
    }

    #[test]
    fn every_window_stays_below_the_queue_of_the_first_relay() {
        assert_eq!(windows(WindowCap::Guard, "cc_cwnd_min=124"), [868, 868, 800]);
        assert_eq!(windows(WindowCap::Direct, "cc_cwnd_min=124"), [1116, 1116, 1000]);
        assert_eq!(windows(WindowCap::Guard, "cc_cwnd_max=5000"), [868, 868, 800]);
        assert_eq!(windows(WindowCap::Guard, "cc_sendme_inc=50")[0], 850);
    }

    #[test]
    fn a_smaller_window_and_the_smallest_of_the_consensus_hold_and_so_does_the_operators() {
        assert_eq!(windows(WindowCap::Guard, "cc_cwnd_max=600 circwindow=500"), [600, 868, 500]);
        assert_eq!(windows(WindowCap::Guard, "cc_cwnd_min=1000")[0], 1000);
        assert_eq!(windows(WindowCap::Overridden, "cc_cwnd_max=4000"), [4000, 5000, 1000]);
    }
}
