//! Switches the terminal to full-screen mode for `rustbalance top`, and restores it when [`Screen`]
//! is dropped or the program panics. Signals that would kill the process end the event loop
//! instead, so that the terminal is restored then too.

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
    /// Switches the terminal to raw mode and its alternate screen. Call [`catch_signals`] first.
    ///
    /// # Errors
    /// The I/O error, if the terminal cannot be set up.
    pub(super) fn enter() -> io::Result<Screen> {
        // On a panic, leave the alternate screen before the message is printed, so that it stays
        // visible.
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let _ = restore_terminal();
            previous_hook(panic);
        }));
        let entered = enable_raw_mode()
            .and_then(|()| execute!(io::stdout(), EnterAlternateScreen))
            .and_then(|()| Terminal::new(CrosstermBackend::new(io::stdout())));
        // After an error, undo the steps that have succeeded.
        entered.map(|terminal| Screen { terminal }).inspect_err(|_| drop(restore_terminal()))
    }
}

/// Leaves raw mode and the alternate screen.
fn restore_terminal() -> io::Result<()> {
    disable_raw_mode()?;
    execute!(io::stdout(), LeaveAlternateScreen)
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Errors are ignored, because the terminal may have been closed.
        let _ = self.terminal.show_cursor();
        // In a panic, the hook has already restored the terminal and printed the message on it.
        if !std::thread::panicking() {
            let _ = restore_terminal();
        }
    }
}

/// Turns the signals that would kill the process into [`TopEvent::End`]. Call this before any other
/// thread is started. An earlier thread would not block these signals, so they could still kill the
/// process.
///
/// # Errors
/// When signals cannot be blocked, or no thread can be started.
pub(super) fn catch_signals(events: SyncSender<TopEvent>) -> io::Result<()> {
    let fatal_signals = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGQUIT];
    let fatal_signals: SigSet = fatal_signals.into_iter().collect();
    fatal_signals.thread_block()?;
    let thread = std::thread::Builder::new().name("signals".to_owned());
    thread.spawn(
        move || while fatal_signals.wait().is_ok() && events.send(TopEvent::End).is_ok() {},
    )?;
    Ok(())
}
