//! Which requests are authorized, and which are refused.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use super::while_served;
use crate::limits;

#[test]
fn only_the_right_token_opens_the_api_and_the_metrics_have_one_of_their_own() {
    while_served(|served| {
        let status = |path: &str, line: &str| {
            let lines: Vec<&str> = Some(line).into_iter().filter(|line| !line.is_empty()).collect();
            served.ask(&format!("GET {path}"), &lines, "").status
        };
        let metrics = format!("Authorization: Bearer {}", served.metrics_token);
        let shared = format!("Authorization: Bearer {}", super::SHARED_TOKEN);
        let wrong = format!("Authorization: Bearer {}", "A".repeat(43));
        for (line, api, measured) in [
            ("", 401, 401),
            (wrong.as_str(), 401, 401),
            ("Authorization: Basic YTpi", 401, 401),
            (&metrics, 401, 200),
            (&shared, 401, 200),
            (&served.bearer(), 200, 200),
        ] {
            assert_eq!(status("/api/v1/status", line), api, "{line}");
            assert_eq!(status("/metrics", line), measured, "{line}");
        }
        let refused = served.ask("GET /api/v1/status", &[], "");
        assert_eq!(refused.header("content-type"), Some("application/problem+json"));
        assert_eq!(refused.header("www-authenticate"), Some("Bearer realm=\"rustbalance\""));
    });
}

#[test]
fn health_is_told_to_everybody_and_nothing_else_is() {
    while_served(|served| {
        let ask = |path: &str| served.ask(&format!("GET {path}"), &[], "");
        assert_eq!((ask("/healthz").status, ask("/healthz").body.as_str()), (200, "alive\n"));
        assert_eq!((ask("/readyz").status, ask("/readyz").body.as_str()), (200, "ready\n"));
        for path in ["/", "/events", "/metrics", "/api/v1/status", "/api/v1/openapi.json", "/x"] {
            let answered = ask(path);
            assert!([303, 401, 404].contains(&answered.status), "{path}: {answered:?}");
            assert!(!answered.body.contains("example.onion"), "{path}: {answered:?}");
        }
    });
}

#[test]
fn a_browser_logs_in_acts_with_its_csrf_token_and_is_out_after_the_logout() {
    while_served(|served| {
        let refused = served.form("/login", "", "token=wrong");
        assert_eq!((refused.status, refused.header("set-cookie")), (403, None));
        let entered = served.form("/login", "", &format!("token={}", served.token));
        let cookie = entered.header("set-cookie").expect("it sets one");
        assert!(cookie.ends_with("; HttpOnly; SameSite=Strict; Path=/"), "{cookie}");
        assert!(!cookie.contains(&served.token), "the token is in no cookie");
        let (cookie, csrf) = served.log_in();
        let (_, foreign) = served.log_in();
        let turbo = |csrf: &str| {
            served.form("/actions/turbo", &cookie, &format!("enabled=on&instances=4{csrf}"))
        };
        for wrong in [String::new(), "&csrf=".to_owned(), format!("&csrf={foreign}")] {
            assert_eq!(turbo(&wrong).status, 403, "{wrong}");
        }
        assert!(served.source.commands.lock().is_empty());
        let done = turbo(&format!("&csrf={csrf}"));
        assert_eq!((done.status, done.header("location")), (303, Some("/")));
        assert_eq!(*served.source.commands.lock(), ["Set(4)"]);
        let page = served.ask("GET /", &[&cookie], "").body;
        assert!(page.contains("Turbo is on, with 4 instances."), "{page}");
        assert!(!served.ask("GET /", &[&cookie], "").body.contains("Turbo is on"), "told once");
        let out = served.form("/logout", &cookie, &format!("csrf={csrf}"));
        assert!(out.header("set-cookie").is_some_and(|it| it.ends_with("Max-Age=0")), "{out:?}");
        let page = served.ask("GET /", &[&cookie], "");
        assert_eq!((page.status, page.header("location")), (303, Some("/login")));
        assert_eq!(served.ask("GET /api/v1/status", &[&cookie], "").status, 401);
        assert_eq!(turbo(&format!("&csrf={csrf}")).header("location"), Some("/login?unchanged"));
        assert!(served.ask("GET /login?unchanged", &[], "").body.contains("Nothing has changed"));
        assert!(!served.ask("GET /login", &[], "").body.contains("Nothing has changed"));
        assert_eq!(served.ask("GET /session", &[&cookie], "").body, "null");
    });
}

#[test]
fn the_slider_counts_unless_a_number_was_typed() {
    while_served(|served| {
        let (cookie, csrf) = served.log_in();
        for fields in ["instances=2&slider=3", "instances=9&slider=3", "instances=2"] {
            let fields = format!("enabled=on&shown=2&{fields}&csrf={csrf}");
            assert_eq!(served.form("/actions/turbo", &cookie, &fields).status, 303);
        }
        let commands = served.source.commands.lock();
        assert_eq!(*commands, ["Set(3)", "Set(9)", "Set(2)"]);
    });
}

#[test]
fn the_dashboard_needs_a_login_and_reloads_itself_unless_it_shows_fields() {
    while_served(|served| {
        let (cookie, _) = served.log_in();
        for (what, reloads) in [("GET /", true), ("GET /watch", true), ("GET /turbo", false)] {
            assert_eq!(served.ask(what, &[], "").header("location"), Some("/login"));
            let page = served.ask(what, &[&cookie], "").body;
            assert_eq!(page.contains("http-equiv=\"refresh\""), reloads, "{what}: {page}");
        }
    });
}

#[test]
fn a_browser_reads_the_api_and_changes_need_its_csrf_token() {
    while_served(|served| {
        let (cookie, csrf) = served.log_in();
        assert_eq!(served.ask("GET /api/v1/turbo", &[&cookie], "").status, 200);
        let put = |line: &str| {
            served.ask("PUT /api/v1/turbo", &[&cookie, line], "{\"enabled\":false}").status
        };
        assert_eq!(put("X-Other: a"), 403);
        assert_eq!(put(&format!("X-CSRF-Token: {}", "A".repeat(43))), 403);
        assert_eq!(put(&format!("X-CSRF-Token: {csrf}")), 200);
    });
}

#[test]
fn a_reverse_proxys_password_neither_ends_a_login_nor_stands_for_a_token() {
    while_served(|served| {
        let (cookie, csrf) = served.log_in();
        let basic = "Authorization: Basic YTpi";
        let wrong = format!("Authorization: Bearer {}", "A".repeat(43));
        for path in ["GET /api/v1/turbo", "GET /metrics"] {
            assert_eq!(served.ask(path, &[&cookie, basic], "").status, 200, "{path}");
            assert_eq!(served.ask(path, &[&cookie, &wrong], "").status, 401, "{path}");
        }
        let put = |line: &str| {
            served.ask("PUT /api/v1/turbo", &[&cookie, basic, line], "{\"enabled\":false}").status
        };
        assert_eq!(put("X-Other: a"), 403);
        assert_eq!(put(&format!("X-CSRF-Token: {csrf}")), 200);
        let rebound = ["Host: attacker.example", &cookie, basic];
        assert_eq!(served.ask_as("GET /api/v1/turbo", &rebound, "").status, 421);
    });
}

#[test]
fn a_change_from_another_site_is_refused_whatever_it_shows() {
    while_served(|served| {
        let ours = format!("Origin: http://{}", served.address);
        let bearer = served.bearer();
        let post = |lines: &[&str]| {
            let lines = [&[bearer.as_str()], lines].concat();
            served.ask("POST /api/v1/turbo/reset", &lines, "").status
        };
        for (lines, status) in [
            (&[ours.as_str()][..], 200),
            (&["Origin: null", "Sec-Fetch-Site: same-origin"], 200),
            (&["Sec-Fetch-Site: none"], 200),
            (&["Origin: http://attacker.example"], 403),
            (&["Origin: http://127.0.0.1:1"], 403),
            (&["Origin: null", "Sec-Fetch-Site: cross-site"], 403),
            (&[ours.as_str(), "Sec-Fetch-Site: same-site"], 403),
        ] {
            assert_eq!(post(lines), status, "{lines:?}");
        }
        let login = format!("token={}", served.token);
        let foreign = served.form("/login", "Origin: http://attacker.example", &login);
        assert_eq!((foreign.status, foreign.header("set-cookie")), (403, None));
    });
}

#[test]
fn behind_the_onion_service_only_onion_addresses_are_names_of_ours() {
    while_served(|served| {
        let port = served.address.port();
        let names = [("any.onion", 200), ("localhost", 421), (&*format!("127.0.0.1:{port}"), 421)];
        for (name, status) in names {
            let mut stream = UnixStream::connect(&served.onion_socket).expect("it listens");
            write!(stream, "GET /healthz HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\n\r\n")
                .expect("it reads");
            let mut answer = String::new();
            stream.read_to_string(&mut answer).expect("it answers");
            assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{name}: {answer}");
            assert!(!answer.to_lowercase().contains("\r\ndate:"), "the clock shows: {answer}");
        }
    });
}

#[test]
fn a_name_that_is_not_ours_is_misdirected() {
    while_served(|served| {
        let port = served.address.port();
        for (name, status) in [
            (format!("127.0.0.1:{port}"), 200),
            (format!("LOCALHOST:{port}"), 200),
            (format!("[::1]:{port}"), 200),
            (format!("rustbalance.localhost:{port}"), 200),
            // The client does not learn which onion services there are.
            ("example.onion".to_owned(), 421),
            (format!("example.onion:{port}"), 421),
            ("other.onion".to_owned(), 421),
            (format!("attacker.example:{port}"), 421),
            (format!("127.0.0.1.attacker.example:{port}"), 421),
            (format!("x@127.0.0.1:{port}"), 421),
            ("127.0.0.1".to_owned(), 421),
            ("127.0.0.1:1".to_owned(), 421),
            (String::new(), 421),
            ("Proxy.example:8443".to_owned(), 200),
            ("a.proxy.example".to_owned(), 421),
        ] {
            let answered = served.ask_as("GET /login", &[&format!("Host: {name}")], "");
            assert_eq!(answered.status, status, "{name}: {answered:?}");
        }
        let ours = format!("Host: 127.0.0.1:{port}");
        for (nameless, status) in [
            ("GET /healthz", 200),
            ("GET /readyz", 200),
            ("POST /healthz", 421),
            ("GET /login", 421),
            ("GET http://example.onion/healthz", 421),
        ] {
            assert_eq!(served.ask_as(nameless, &[], "").status, status, "{nameless}");
        }
        assert_eq!(served.ask_as("GET /healthz", &[&ours, "Host: a.example"], "").status, 421);
        let whole = format!("GET http://a.example:{port}/healthz");
        assert_eq!(served.ask_as(&whole, &[&ours], "").status, 421);
    });
}

#[test]
fn a_token_and_a_probe_pass_under_any_name() {
    while_served(|served| {
        let ask = |path, lines: &[&str]| served.ask_as(&format!("GET {path}"), lines, "").status;
        let (host, right) =
            ("Host: onion:9180", format!("Authorization: Bearer {}", served.metrics_token));
        assert_eq!(ask("/metrics", &[host, &right]), 200);
        assert_eq!(ask("/api/v1/status", &[host, &right]), 401);
        assert_eq!(
            ask("/metrics", &[host, &format!("Authorization: Bearer {}", "A".repeat(43))]),
            421
        );
        assert_eq!((ask("/metrics", &[host]), ask("/healthz", &[host])), (421, 200));
        assert_eq!(ask("/healthz", &["Host: example.ONION."]), 421);
    });
}

#[test]
fn wrong_tokens_have_to_wait_and_never_keep_the_right_one_out() {
    while_served(|served| {
        let wrong = format!("token={}", "A".repeat(43));
        for _ in 0..limits::HTTP_GUESSES_BURST {
            assert_eq!(served.form("/login", "", &wrong).status, 403);
        }
        // Each of these is answered later than the one before, and the last ones not at all.
        let waiting = limits::HTTP_GUESS_WAIT_MS_MAX / limits::HTTP_GUESS_INTERVAL_MS + 2;
        let statuses = std::thread::scope(|scope| {
            let ask = || served.form("/login", "", &wrong).status;
            let asked: Vec<_> = (0..waiting).map(|_| scope.spawn(ask)).collect();
            assert_eq!(served.ask("GET /api/v1/status", &[&served.bearer()], "").status, 200);
            served.log_in();
            asked.into_iter().map(|one| one.join().expect("no panic")).collect::<Vec<_>>()
        });
        assert!(statuses.contains(&403) && statuses.contains(&429), "{statuses:?}");
    });
}

#[test]
fn every_answer_carries_the_headers_that_protect_a_page() {
    while_served(|served| {
        let (cookie, _) = served.log_in();
        for what in [
            "GET /",
            "GET /login",
            "GET /style.css",
            "GET /script.js",
            "GET /icon.svg",
            "GET /healthz",
            "GET /nowhere",
            "GET /api/v1/status",
            "DELETE /",
            "POST /login",
            "POST /logout",
        ] {
            let answered = served.ask(what, &[&cookie], "");
            let policy = answered.header("content-security-policy").unwrap_or_default();
            assert!(policy.starts_with("default-src 'none';"), "{what}: {answered:?}");
            assert!(!policy.contains("unsafe"), "{policy}");
            for (name, value) in [
                ("x-content-type-options", "nosniff"),
                ("referrer-policy", "no-referrer"),
                ("cache-control", "no-store"),
            ] {
                assert_eq!(answered.header(name), Some(value), "{what}: {answered:?}");
            }
            assert_eq!(answered.header("access-control-allow-origin"), None);
        }
        assert_eq!(served.ask("DELETE /", &[&cookie], "").status, 405);
        assert_eq!(served.ask("GET /nowhere", &[&cookie], "").status, 404);
    });
}
