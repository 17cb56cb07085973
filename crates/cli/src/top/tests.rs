//! Pictures on terminals of several sizes, and what keys do.

use std::time::{Duration, Instant};

use ratatui_core::backend::TestBackend;
use ratatui_core::style::Color;
use ratatui_core::terminal::Terminal;
use ratatui_crossterm::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use rustbalance_admin::BackendCommand;
use rustbalance_status::{EventStatus, FullStatus, InstanceRole, testing};
use rustbalance_types::clock;
use serde_json::json;

use super::cells::Tone;
use super::command::TopCommand;
use super::palette::Palette;
use super::sample::StatusSample;
use super::view::{InputMode, LoopAction, TopEvent, View};
use super::{draw, render_as_text};

/// An onion address.
const ONION: &str = "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion";

/// A terminal that can do everything.
const RICH: Palette = Palette { has_colours: true, has_unicode: true };
/// One that can do nothing.
const PLAIN: Palette = Palette { has_colours: false, has_unicode: false };

/// A process with `instances`, after `seconds` of the same load.
fn status(service: &str, instances: u64, seconds: u64) -> FullStatus {
    let instance = |id: u64| {
        json!({ "id": id, "engine": "arti", "core": id, "state": "serving", "intro_points": 3,
            "introductions_total": 100 + seconds * (id + 1), "rendezvous_open": 10 + id,
            "streams_open": 20 + id, "bytes_in_total": 5000 + seconds * 1000 * (id + 1),
            "bytes_out_total": seconds * 1_500_000 * (id + 1), "rendezvous_failed_total": id })
    };
    let summary = format!("Aggregating {instances}/{instances} Instances. Master Onion: {ONION}");
    let document = json!({
        "version": "0.1.0", "pid": 4711, "turbo": true, "io": "uring", "clock_skew_ms": 12,
        "circuits": "arti", "serving": { "level": "up" },
        "turbo_status": { "enabled": true, "instances": instances, "instances_max": 256,
            "cores": instances, "chosen_by": "operator", "serving": instances, "leaving": 0,
            "settled": true },
        "memory": { "max_bytes": 1_200_000_000, "held_bytes": 310_000_000, "refusing": false,
            "refused_total": 0, "circuits_closed_total": 0 },
        "links": [
            { "stack": 0, "core": 0, "guard": 1, "circuits": 40, "bytes_in_total": seconds * 2000,
              "bytes_out_total": seconds * 4_000_000, "creates_refused_total": 0, "number": 1 },
            { "stack": 0, "core": null, "guard": 2, "circuits": null, "bytes_in_total": 700,
              "bytes_out_total": 0, "creates_refused_total": 3, "number": 2 } ],
        "services": [ { "name": service, "onion": ONION, "state": "ready", "reason": null,
            "summary": summary, "serving": { "level": "up" },
            "instances": (0..instances).map(instance).collect::<Vec<_>>(), "descriptors": [],
            "backends": [
                { "virtual": 80, "address": "127.0.0.1:8080", "state": "up", "open": 3,
                  "failed_total": 0, "check": "ok" },
                { "virtual": 80, "address": "unix:/run/app/second.sock", "state": "down", "open": 0,
                  "failed_total": 17, "check": "HTTP 503 Service Unavailable" } ] } ] });
    testing::status(document)
}

/// A sample of that time.
fn sample(begun: Instant, status: FullStatus, seconds: u64) -> TopEvent {
    let event = |number: u64| EventStatus {
        number,
        at: format!("2026-01-01T00:00:{number:02}Z"),
        level: "warn".to_owned(),
        service: Some("main".to_owned()),
        text: format!("event {number}"),
    };
    let events = (1..=5).map(event).collect();
    TopEvent::Polled(Ok(Box::new(StatusSample {
        circuits: Vec::new(),
        at: begun + Duration::from_secs(seconds),
        status,
        events,
    })))
}

/// A view that has polled twice, two seconds apart.
fn view(service: &str, instances: u64) -> (View, Instant) {
    let (begun, mut view) = (clock::now(), View::default());
    view.apply(sample(begun, status(service, instances, 10), 0));
    view.apply(sample(begun, status(service, instances, 12), 2));
    (view, begun + Duration::from_secs(2))
}

/// The picture on a terminal, a text for each line.
fn frame(view: &mut View, now: Instant, palette: Palette, size: (u16, u16)) -> Vec<String> {
    let mut terminal = Terminal::new(TestBackend::new(size.0, size.1)).expect("no device");
    let drawn = terminal.draw(|frame| draw::draw(view, palette, now, frame.buffer_mut()));
    let buffer = drawn.expect("no device").buffer;
    let line = |cells: &[ratatui_core::buffer::Cell]| {
        let text: String = cells.iter().map(|cell| cell.symbol()).collect();
        text.trim_end().to_owned()
    };
    if !palette.has_colours {
        assert!(buffer.content().iter().all(|cell| cell.fg == Color::Reset), "a colour");
    }
    if !palette.has_unicode {
        assert!(buffer.content().iter().all(|cell| cell.symbol().is_ascii()), "no ASCII");
    }
    buffer.content().chunks(size.0.into()).map(line).collect()
}

/// Press a key.
fn press(view: &mut View, code: KeyCode) -> LoopAction {
    view.apply(TopEvent::Key(KeyEvent::new(code, KeyModifiers::NONE)))
}

/// Press letters.
fn type_text(view: &mut View, text: &str) {
    text.chars().for_each(|letter| drop(press(view, KeyCode::Char(letter))));
}

#[test]
fn a_common_terminal_shows_state_traffic_and_every_table() {
    let (mut view, now) = view("main", 4);
    let lines = frame(&mut view, now, RICH, (80, 24));
    let expected = "\
ready  Aggregating 4/4 Instances. Master Onion: pg6mmjiyjmcrsslvykf…pscryd.onion
Reachable?       ready, no client yet; last served: not yet; failed in 0 s: 0 o…
How fast?        no rendezvous in 0 s
What limits it?  not measured yet
in 10.0 kB/s   out 15.0 MB/s   streams 86   circuits 46   new clients 10/s
Turbo on, 4/4 serve   memory 310.0 MB of 1.2 GB   io uring   keys open

instance  core  state     points  circuits  streams   new/s      in/s     out/s
0            0  serving        3        10       20     1.0    1.0 kB    1.5 MB
1            1  serving        3        11       21     2.0    2.0 kB    3.0 MB
2            2  serving        3        12       22     3.0    3.0 kB    4.5 MB
3            3  serving        3        13       23     4.0    4.0 kB    6.0 MB

backend                     port  state         open  queued  failed  check
127.0.0.1:8080                80  up               3       0       0  ok
unix:/run/app/second.sock     80  down             0       0      17  HTTP 503 …

link to relay  stack  core     circuits      in/s     out/s  refused
1                  0  0              40    2.0 kB    4.0 MB        0
2                  0  control         -       0 B       0 B        3



q end   ? keys   Tab table   s sort   / filter   d drain   r ready   b ban";
    assert_eq!(lines.join("\n"), expected);
    let events = [3, 4, 5].map(|number| format!("00:00:0{number}  warn   main: event {number}"));
    let taller = frame(&mut view, now, RICH, (80, 28));
    assert_eq!((&*taller[22], &taller[23..26]), ("events (UTC)", &events[..]));
}

#[test]
fn a_small_terminal_has_the_table_that_is_asked_for() {
    let (mut view, now) = view("main", 4);
    let lines = frame(&mut view, now, PLAIN, (40, 10));
    let instances = "\
ready  Aggregating 4/4 Instances
Reachable?       ready, no client yet; ~
in 10.0 kB/s   out 15.0 MB/s
instance  state         in/s     out/s
0         serving     1.0 kB    1.5 MB
1         serving     2.0 kB    3.0 MB
2         serving     3.0 kB    4.5 MB
3         serving     4.0 kB    6.0 MB

q end   ? keys   Tab table   s sort";
    assert_eq!(lines.join("\n"), instances);
    press(&mut view, KeyCode::Tab);
    let lines = frame(&mut view, now, PLAIN, (40, 10));
    let backends = [
        "backend               state         open",
        "127.0.0.1:8080        up               3",
        "unix:/run/app/secon~  down             0",
    ];
    assert_eq!(lines[3..6], backends);
    press(&mut view, KeyCode::Char('?'));
    let help = frame(&mut view, now, PLAIN, (40, 10));
    assert_eq!(help[0], "q         end");
    assert_eq!(help[8..], ["r         give it streams again", "any key goes back"]);
    assert!(help.iter().all(|line| line.len() < 40), "a line is cut: {help:?}");
}

#[test]
fn a_large_terminal_has_every_column_and_the_newest_events() {
    let (mut view, now) = view("main", 4);
    let lines = frame(&mut view, now, RICH, (200, 50));
    let text = lines.join("\n");
    assert!(text.contains(ONION), "{text}");
    assert!(text.contains("HTTP 503 Service Unavailable"), "{text}");
    assert!(text.contains("00:00:05  warn   main: event 5"), "{text}");
}

#[test]
fn a_node_of_a_cluster_shows_who_publishes_and_who_is_silent() {
    let (mut view, now) = view("main", 1);
    let node = |node: &str, member: u64, state: &str| {
        json!({ "node": node, "member": member, "state": state, "points": 3, "skew_ms": 1,
            "heard_ms": 2, "named": member != 4 })
    };
    let cluster = json!({ "node": "node-a", "role": "leader", "quorum": true,
        "publisher": "node-b", "islands_total": 0, "takeovers_total": 0,
        "members": [node("node-a", 0, "serving"), node("node-b", 4, "serving"),
            node("node-c", 9, "suspect")] });
    let samples = view.samples.as_mut().expect("it has polled");
    samples.latest.status.cluster = testing::status(json!({ "cluster": cluster })).cluster;
    samples.latest.status.services[0].instances[0].role = Some(InstanceRole::Standby);
    let lines = frame(&mut view, now, PLAIN, (80, 24));
    assert_eq!(
        lines[6],
        "cluster 2/3 nodes serve, 2 published   node-b publishes   this is node-a"
    );
    assert_eq!(lines[7], "node node-c does not answer");
    assert!(lines.iter().any(|line| line.contains("standby")), "{lines:?}");
}

#[test]
fn the_three_questions_are_answered_and_nothing_is_green_while_the_service_is_down() {
    let (mut view, now) = view("main", 2);
    let serving = json!({ "level": "down", "step": "guards", "cause": "none answers" });
    let latest = &mut view.samples.as_mut().expect("it has polled").latest;
    let mut status = json!(latest.status);
    status["serving"] = serving.clone();
    status["recent"] = json!({ "seconds": 300, "failed": 15 });
    status["links"][0]["purpose"] = json!("guard");
    status["links"][1]["purpose"] = json!("directory");
    let service = &mut status["services"][0];
    service["serving"] = serving;
    service["backends"][0]["recent_first_byte"] = json!({ "median_ms": 5, "p99_ms": 50 });
    latest.status = testing::status(status);
    let text = frame(&mut view, now, PLAIN, (200, 50)).join("\n");
    assert!(text.starts_with("down  Aggregating"), "{text}");
    for part in ["15 of 15 (100%)", "first byte: <5 ms, 99% <50 ms", "What limits it?", "directory"]
    {
        assert!(text.contains(part), "{part:?} is not in\n{text}");
    }
    for size in [(80, 24), (80, 16), (60, 10)] {
        let lines = frame(&mut view, now, PLAIN, size);
        assert!(lines[1].starts_with("Reachable?       no; failing step: guards"), "{lines:?}");
    }
    frame(&mut view, now, PLAIN, (1, 30));
    let rows = [view.rows(0), view.rows(1)].concat();
    assert!(rows.iter().flat_map(|row| &row.cells).all(|cell| cell.tone != Tone::Good));
}

#[test]
fn long_names_are_cut_and_numbers_stay() {
    let (mut view, now) = view(&"long-name-".repeat(6), 2);
    let name = "x".repeat(60);
    let samples = view.samples.as_mut().expect("it has polled");
    let service = &mut samples.latest.status.services[0];
    service.instances[1].name = Some(name.clone());
    service.instances[1].reason = Some("\u{1b}[31mred ".repeat(20));
    service.backends[0].address = format!("unix:/{name}/{name}.sock");
    let mut other = service.clone();
    other.name = "second".to_owned();
    samples.latest.status.services.push(other);
    for size in [(80, 24), (40, 10), (200, 50)] {
        let lines = frame(&mut view, now, RICH, size);
        let text = lines.join("\n");
        assert!(text.contains('…') && !text.contains('\u{1b}'), "{text}");
        assert!(text.contains("serving"), "{text}");
    }
}

#[test]
fn without_a_service_it_waits_and_says_how_old_the_values_are() {
    let (begun, mut view) = (clock::now(), View::default());
    let trouble = || TopEvent::Polled(Err("no RustBalance answers on /run/admin.sock".to_owned()));
    view.apply(trouble());
    for size in [(80, 24), (40, 10), (200, 50)] {
        let text = frame(&mut view, begun, PLAIN, size).join("\n");
        assert!(text.starts_with("Waiting for the service\n"), "{text}");
        assert!(text.contains("/run/admin.sock"), "{text}");
    }
    view.apply(sample(begun, status("main", 1, 0), 0));
    view.apply(trouble());
    let later = begun + Duration::from_secs(7);
    for size in [(80, 24), (40, 10), (200, 50)] {
        let lines = frame(&mut view, later, PLAIN, size);
        assert!(lines[0].starts_with("Waiting for the service. This is how it"), "{lines:?}");
        assert!(lines.iter().any(|line| line.contains("serving")), "{lines:?}");
    }
    assert!(frame(&mut view, later, PLAIN, (80, 24))[0].contains("7 s ago"));
    // The new process counts from 0.
    let mut new = status("main", 1, 1);
    new.pid = 4712;
    view.apply(sample(begun, new, 9));
    let text = frame(&mut view, later, PLAIN, (80, 24)).join("\n");
    assert!(!text.contains("Waiting") && text.contains("in -"), "{text}");
}

#[test]
fn of_many_instances_the_selected_one_is_on_the_screen() {
    let (mut view, now) = view("main", 32);
    for size in [(80, 24), (40, 10)] {
        press(&mut view, KeyCode::Home);
        let text = frame(&mut view, now, RICH, size).join("\n");
        assert!(text.contains("\n0 ") && text.contains("more below"), "{text}");
        press(&mut view, KeyCode::End);
        let text = frame(&mut view, now, RICH, size).join("\n");
        assert!(text.contains("\n31 ") && text.contains("more above"), "{text}");
    }
    let text = frame(&mut view, now, RICH, (200, 50)).join("\n");
    assert!(text.contains("\n0 ") && text.contains("\n31 "), "{text}");
}

#[test]
fn one_picture_as_text_has_every_row_and_the_rates() {
    let (mut view, _) = view("main", 32);
    let text = render_as_text(&mut view, RICH, 120);
    let rows: Vec<&str> = text.lines().filter(|line| line.contains("serving")).collect();
    assert_eq!(rows.len(), 32, "{text}");
    // The first has 1.5 MB a second, each other one that much more.
    assert!(rows[0].contains(" 1.5 MB") && rows[3].contains(" 6.0 MB"), "{text}");
    assert!(text.contains("unix:/run/app/second.sock"), "{text}");
    assert!(text.lines().all(|line| !line.ends_with(' ')) && text.ends_with('\n'));
}

#[test]
fn a_terminal_of_any_size_is_drawn_on() {
    let (mut view, now) = view("main", 5);
    for mode in [InputMode::Browse, InputMode::Help, InputMode::Filter] {
        for size in (1..50).flat_map(|columns| (1..20).map(move |lines| (columns, lines))) {
            view.mode = mode.clone();
            view.active = usize::from(size.0) % 3;
            frame(&mut view, now, PLAIN, size);
        }
    }
}

#[test]
fn rows_are_sorted_and_filtered_by_keys() {
    let (mut view, now) = view("main", 4);
    let first = |view: &mut View| {
        let lines = frame(view, now, RICH, (80, 24));
        let row = lines.iter().find(|line| line.contains("serving"));
        row.and_then(|line| line.chars().next())
    };
    assert_eq!(first(&mut view), Some('0'));
    press(&mut view, KeyCode::Char('s'));
    press(&mut view, KeyCode::Char('s'));
    // By core: the largest first.
    assert_eq!(first(&mut view), Some('3'));
    press(&mut view, KeyCode::Char('S'));
    assert_eq!(first(&mut view), Some('0'));
    press(&mut view, KeyCode::Char('/'));
    type_text(&mut view, "SECONDq");
    press(&mut view, KeyCode::Backspace);
    press(&mut view, KeyCode::Enter);
    let text = frame(&mut view, now, RICH, (80, 24)).join("\n");
    assert!(text.contains("second.sock") && !text.contains("127.0.0.1"), "{text}");
    assert!(text.contains("none with \"SECOND\""), "{text}");
    press(&mut view, KeyCode::Esc);
    assert_eq!(first(&mut view), Some('0'));
}

#[test]
fn a_backend_is_drained_after_a_question_and_any_other_key_is_a_no() {
    let (mut view, now) = view("main", 4);
    press(&mut view, KeyCode::Char('d'));
    assert_eq!(view.mode, InputMode::Browse, "no backend was selected yet");
    press(&mut view, KeyCode::Down);
    press(&mut view, KeyCode::Char('d'));
    for size in [(80, 24), (40, 10)] {
        let text = frame(&mut view, now, PLAIN, size).join(" ").replace("  ", " ");
        assert!(text.contains("second.sock (main, port"), "{text}");
        assert!(text.contains("y: yes"), "{text}");
    }
    assert_eq!(press(&mut view, KeyCode::Enter), LoopAction::Nothing);
    assert_eq!(view.mode, InputMode::Browse);
    press(&mut view, KeyCode::Char('d'));
    let LoopAction::Send(TopCommand::Backend(request)) = press(&mut view, KeyCode::Char('y'))
    else {
        panic!("no command")
    };
    assert_eq!(request.address, "unix:/run/app/second.sock");
    assert_eq!((request.port, request.order), (Some(80), BackendCommand::Drain));
    view.apply(TopEvent::CommandResult(Ok("it gets no new stream".to_owned())));
    let lines = frame(&mut view, now, RICH, (80, 24));
    assert_eq!(lines[23], "it gets no new stream");
    press(&mut view, KeyCode::Char('r'));
    let LoopAction::Send(TopCommand::Backend(request)) = press(&mut view, KeyCode::Char('y'))
    else {
        panic!("no command")
    };
    assert_eq!(request.order, BackendCommand::Ready);
    assert_eq!(press(&mut view, KeyCode::Char('q')), LoopAction::End);
}

#[test]
fn only_the_last_backend_that_is_up_is_drained_with_a_warning() {
    let mut status = status("main", 1, 0);
    let warns = |status: &FullStatus, order| {
        let address = "127.0.0.1:8080".to_owned();
        let request =
            rustbalance_admin::BackendRequest { address, service: None, port: None, order };
        TopCommand::Backend(request).prompt(Some(status)).contains("No other backend is up")
    };
    assert!(warns(&status, BackendCommand::Drain) && !warns(&status, BackendCommand::Ready));
    status.services[0].backends[1].state = rustbalance_status::BackendState::Up;
    assert!(!warns(&status, BackendCommand::Drain));
    status.services[0].backends[1].virtual_port = 81;
    assert!(warns(&status, BackendCommand::Maintenance));
}

#[test]
fn the_totals_leave_the_dashboards_own_service_out() {
    let mut status = status("dashboard", 1, 0);
    status.services[0].dashboard = true;
    let (mut view, now) = (View::default(), clock::now());
    view.apply(sample(now, status, 0));
    let text = frame(&mut view, now, PLAIN, (120, 40)).join("\n");
    assert!(text.contains("streams 0") && text.contains("circuits 0"), "{text}");
}

#[test]
fn a_listed_circuit_is_banned_after_a_question() {
    use rustbalance_admin::traffic::CircuitAction;

    let (mut view, now) = view("main", 4);
    let listed = json!([{ "circuit": "1/666", "service": "main", "streams": 1000,
        "bytes": 2_500_000, "age_s": 9, "verdict": "normal" }]);
    let samples = view.samples.as_mut().expect("the view has a sample");
    samples.latest.circuits = serde_json::from_value(listed).expect("the contract");
    for _ in 0..2 {
        assert_eq!(press(&mut view, KeyCode::Char('b')), LoopAction::Nothing);
    }
    let screen = frame(&mut view, now, RICH, (80, 24)).join("\n");
    assert!(screen.contains("2.5 MB") && screen.contains("Ban circuit 1/666 for an"), "{screen}");
    let command = TopCommand::Circuit("1/666".parse().expect("an id"), CircuitAction::Ban);
    assert_eq!(press(&mut view, KeyCode::Char('y')), LoopAction::Send(command));
}
