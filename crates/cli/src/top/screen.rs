//! The terminal while `rustbalance top` has it. It is given back when [`Screen`] is dropped, also
//! after a panic; signals that would end the process end the loop instead.

use std::io;
use std::sync::mpsc::SyncSender;

use nix::sys::signal::{SigSet, Signal};
use ratatui_core::terminal::Terminal;
use ratatui_crossterm::CrosstermBackend;
use ratatui_crossterm::crossterm::execute;
use ratatui_crossterm::crossterm::terminal::{
    EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};

use super::view::TopEvent;

/// The terminal in raw mode, on its alternate screen.
pub(super) struct Screen {
    pub(super) terminal: Terminal<CrosstermBackend<io::Stdout>>,
}

impl Screen {
    /// Take the terminal. Call [`catch_signals`] before.
    ///
    /// # Errors
    /// What the terminal says.
    pub(super) fn take() -> io::Result<Screen> {
        // Leave the alternate screen first, so that the panic message stays visible.
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let _ = give_back();
            before(panic);
        }));
        let taken = enable_raw_mode()
            .and_then(|()| execute!(io::stdout(), EnterAlternateScreen))
            .and_then(|()| Terminal::new(CrosstermBackend::new(io::stdout())));
        // It may be taken in part.
        taken.map(|terminal| Screen { terminal }).inspect_err(|_| drop(give_back()))
    }
}

/// Have the terminal as it was before.
fn give_back() -> io::Result<()> {
    disable_raw_mode()?;
    execute!(io::stdout(), LeaveAlternateScreen)
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The terminal may have gone.
        let _ = self.terminal.show_cursor();
        // The panic hook has given it back, and what it says stands below the command.
        if !std::thread::panicking() {
            let _ = give_back();
        }
    }
}

/// Have the signals that end a process reported as [`TopEvent::End`]. Call it before any other
/// thread is started: that thread would end the process.
///
/// # Errors
/// When signals cannot be blocked, or no thread can be started.
pub(super) fn catch_signals(events: SyncSender<TopEvent>) -> io::Result<()> {
    let ending = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGQUIT];
    let ending: SigSet = ending.into_iter().collect();
    ending.thread_block()?;
    let thread = std::thread::Builder::new().name("signals".to_owned());
    thread.spawn(move || while ending.wait().is_ok() && events.send(TopEvent::End).is_ok() {})?;
    Ok(())
}
