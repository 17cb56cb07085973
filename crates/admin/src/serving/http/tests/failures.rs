//! An action that fails, or does less than the operator may expect, says so in words.

use super::while_served;

#[test]
fn a_browser_gets_each_refusal_as_a_page_and_the_api_stays_json() {
    while_served(|served| {
        let (cookie, _) = served.log_in();
        let form = "Content-Type: application/x-www-form-urlencoded";
        let lines = [cookie.as_str(), form, "Accept: text/html,*/*;q=0.8"];
        for (what, status, words) in [
            ("POST /actions/turbo", 403, "nothing has changed"),
            ("POST /logout", 403, "nothing has changed"),
            ("GET /actions/backend", 405, "not allowed"),
            ("GET /nowhere", 404, "no such page"),
        ] {
            let answered = served.ask(what, &lines, "");
            let found = (answered.status, answered.header("content-type"));
            assert_eq!(found, (status, Some("text/html; charset=utf-8")), "{what}");
            assert!(answered.body.contains(words) && answered.body.ends_with("</html>"));
        }
        let api = served.ask("GET /api/v1/nowhere", &lines, "");
        assert_eq!(api.header("content-type"), Some("application/problem+json"));
    });
}

#[test]
fn a_second_login_of_a_browser_ends_the_first_and_leaves_its_forms_valid() {
    while_served(|served| {
        let (first, csrf) = served.log_in();
        let again = served.form("/login", &first, &format!("token={}", served.token));
        let second = format!("Cookie: {}", again.cookie());
        assert_eq!(served.ask("GET /session", &[&first], "").body, "null");
        assert!(served.ask("GET /session", &[&second], "").body.contains(&csrf));
        assert_eq!(served.form("/logout", &second, &format!("csrf={csrf}")).status, 303);
        assert_eq!(served.ask("GET /session", &[&second], "").body, "null");
    });
}

#[test]
fn a_new_number_turns_turbo_on_unless_the_operator_has_turned_it_off() {
    while_served(|served| {
        let (cookie, csrf) = served.log_in();
        for (fields, command, is_dropped) in [
            ("was_off=yes&instances=3&slider=2", "Set(3)", false),
            ("was_off=yes&instances=2&slider=4", "Set(4)", false),
            ("was_off=yes&instances=2&slider=2", "Off", false),
            ("instances=3&slider=2", "Off", true),
        ] {
            served.form("/actions/turbo", &cookie, &format!("shown=2&{fields}&csrf={csrf}"));
            assert_eq!(served.source.commands.lock().pop().as_deref(), Some(command));
            let page = served.ask("GET /", &[&cookie], "").body;
            assert_eq!(page.contains("The new number was not stored."), is_dropped, "{fields}");
        }
    });
}

#[test]
fn the_question_warns_of_taking_the_last_backend_out() {
    while_served(|served| {
        let (cookie, csrf) = served.log_in();
        for order in ["drain", "maintenance"] {
            let fields = format!("address=127.0.0.1:8080&order={order}&csrf={csrf}");
            let page = served.form("/actions/backend", &cookie, &fields).body;
            assert!(page.contains("No other backend is up for port 80 of main!"), "{page}");
        }
    });
}
