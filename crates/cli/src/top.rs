//! `rustbalance top`: a live view of the running service on a terminal.
//!
//! The event loop passes key presses and polled status samples to `view::View`, which holds the
//! screen's state, and redraws after a change. Like `rustbalance status`, the command uses only the
//! admin socket, so it adds no load to the threads that serve clients.

mod cells;
mod command;
mod draw;
mod palette;
mod poller;
mod rows;
mod sample;
mod screen;
#[cfg(test)]
mod tests;
mod text;
mod view;

use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::{Duration, Instant};

use clap::Args;
use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_crossterm::crossterm::event::{self, KeyEventKind};
use ratatui_crossterm::crossterm::terminal;
use rustbalance_admin::client::AskError;
use rustbalance_types::clock;

use self::command::TopCommand;
use self::palette::Palette;
use self::poller::StatusPoller;
use self::screen::Screen;
use self::view::{LoopAction, TopEvent, View};
use crate::args::Target;
use crate::limits;
use crate::output::{finish, print_stdout, with_socket};

/// The description at the top of `top --help`.
pub(crate) const LONG: &str = "Watch instances, backends and links live, with rates computed from \
    two polls.\n\nPress ? for the keys. A backend can be drained and put back from here.";

/// Arguments of `top`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance top\n  \
        rustbalance top --config rustbalance.toml --every 5\n  \
        rustbalance top --once | mail -s 'how it is' root\n\n\
        Keys: q ends, ? shows all keys, Tab goes to the next table, s sorts by the next column, S \
        reverses the order, / filters, d drains the selected backend, r gives it streams again. \
        Both ask first.\n\n\
        While the service restarts, top waits for it. Colours are left out where NO_COLOR is set \
        or the terminal has none.")]
pub(crate) struct TopArgs {
    /// Print one screen as text, with every row, and exit
    #[arg(long)]
    pub(crate) once: bool,

    /// The refresh interval
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 1,
        value_parser = clap::value_parser!(u64).range(1..=limits::TOP_SECONDS_MAX)
    )]
    pub(crate) every: u64,

    /// Which running service is meant.
    #[command(flatten)]
    pub(crate) target: Target,
}

/// How long the event loop waits for a key press before it checks for a new status sample.
const KEY_TIMEOUT: Duration = Duration::from_millis(200);

/// The longest time between two redraws. The screen can show the age of the service's last answer,
/// so it changes even without an event.
const REDRAW_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The width of the output of `--once`, in columns, if standard output is not a terminal.
const DEFAULT_WIDTH: u16 = 120;

/// Runs `rustbalance top`.
pub(crate) fn run(args: &TopArgs) -> ExitCode {
    let interval = Duration::from_secs(args.every);
    let palette = Palette::from_environment(|name| std::env::var(name).ok());
    with_socket(&args.target, |socket| {
        if args.once {
            finish(print_once(socket, interval, palette))
        } else {
            finish(run_interactive(socket, interval, palette))
        }
    })
}

/// Prints the screen once, with every row.
fn print_once(socket: &Path, interval: Duration, palette: Palette) -> Result<(), AskError> {
    let mut poller = StatusPoller::new(socket);
    let mut view = View::default();
    view.apply(TopEvent::Polled(Ok(Box::new(poller.poll()?))));
    // Rates need two samples.
    std::thread::sleep(interval);
    view.apply(TopEvent::Polled(Ok(Box::new(poller.poll()?))));
    let columns = if io::stdout().is_terminal() {
        terminal::size().map_or(DEFAULT_WIDTH, |(columns, _)| columns)
    } else {
        DEFAULT_WIDTH
    };
    print_stdout(&render_as_text(&mut view, palette, columns));
    Ok(())
}

/// Renders the view as text, with every row.
fn render_as_text(view: &mut View, palette: Palette, columns: u16) -> String {
    let lines = draw::full_height(view).min(limits::TOP_ONCE_LINES_MAX);
    let area = Rect::new(0, 0, columns, u16::try_from(lines).unwrap_or(u16::MAX));
    let mut buffer = Buffer::empty(area);
    draw::draw(view, palette, clock::now(), &mut buffer);
    // Leave out the last line, which lists the key bindings.
    let lines = buffer.content().chunks(usize::from(columns).max(1)).take(lines - 1);
    let line = |cells: &[ratatui_core::buffer::Cell]| {
        let mut text = String::new();
        let mut covered_cells = 0;
        for cell in cells {
            // Skip the cells that a wide character covers.
            if covered_cells == 0 {
                text.push_str(cell.symbol());
                covered_cells = text::width(cell.symbol()).max(1);
            }
            covered_cells -= 1;
        }
        text.trim_end().to_owned()
    };
    let text = lines.map(line).collect::<Vec<_>>().join("\n");
    text.trim_end().to_owned() + "\n"
}

/// Run the interactive screen until the user quits.
fn run_interactive(socket: &Path, interval: Duration, palette: Palette) -> Result<(), String> {
    if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        return Err("top needs a terminal; use --once to print one screen as text".to_owned());
    }
    if std::env::var("TERM").is_ok_and(|terminal| terminal == "dumb") {
        return Err("this terminal cannot move its cursor (TERM=dumb); write --once".to_owned());
    }
    let failed = |error: io::Error| format!("the terminal fails: {error}");
    let (sender, events) = sync_channel(limits::TOP_EVENTS_WAITING_MAX);
    screen::catch_signals(sender.clone()).map_err(failed)?;
    let commands = poller::start(StatusPoller::new(socket), interval, sender).map_err(failed)?;
    let mut screen = Screen::enter().map_err(failed)?;
    let ended = event_loop(&mut screen, palette, &events, &commands);
    drop(screen);
    ended.map_err(failed)
}

fn event_loop(
    screen: &mut Screen,
    palette: Palette,
    events: &Receiver<TopEvent>,
    commands: &SyncSender<TopCommand>,
) -> io::Result<()> {
    let mut view = View::default();
    let mut last_drawn: Option<Instant> = None;
    let mut has_changed = true;
    loop {
        let now = clock::now();
        if has_changed
            || last_drawn.is_none_or(|last_drawn| now - last_drawn >= REDRAW_INTERVAL_MAX)
        {
            let frame = |frame: &mut ratatui_core::terminal::Frame<'_>| {
                draw::draw(&mut view, palette, now, frame.buffer_mut());
            };
            screen.terminal.draw(frame)?;
            last_drawn = Some(now);
        }
        let Some(next) = next_event(events, &mut has_changed)? else { continue };
        match view.apply(next) {
            LoopAction::Nothing => {}
            LoopAction::Redraw => screen.terminal.clear()?,
            LoopAction::Send(request) => {
                if commands.try_send(request).is_err() {
                    let busy = "the service has not answered the last command yet".to_owned();
                    view.apply(TopEvent::CommandResult(Err(busy)));
                }
            }
            LoopAction::End => return Ok(()),
        }
    }
}

/// Returns the next event, waiting at most [`KEY_TIMEOUT`]. Sets `has_changed` to whether a redraw
/// is needed.
fn next_event(events: &Receiver<TopEvent>, has_changed: &mut bool) -> io::Result<Option<TopEvent>> {
    *has_changed = true;
    match events.try_recv() {
        Ok(event) => return Ok(Some(event)),
        Err(TryRecvError::Empty) => {}
        Err(TryRecvError::Disconnected) => return Err(io::ErrorKind::BrokenPipe.into()),
    }
    if event::poll(KEY_TIMEOUT)? {
        return Ok(match event::read()? {
            event::Event::Key(key) if key.kind != KeyEventKind::Release => Some(TopEvent::Key(key)),
            // After a resize, the next redraw uses the new size.
            _ => None,
        });
    }
    *has_changed = false;
    Ok(None)
}
