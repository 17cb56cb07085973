//! Changes of introduction points that no request may notice, but for one that C tor's client gives
//! up by itself: docs/reference/failures.md.

use rustbalance_lab::Lab;

use crate::recovery::Fetched;
use crate::service::Service;
use crate::upgrading::GIVEN_UP;

/// So many requests are served meanwhile, at least.
const REQUESTS_MIN: usize = 3;

/// What the client of this process has written to its log so far.
fn said(lab: &Lab) -> String {
    std::fs::read_to_string(crate::client_log(lab)).expect("the client has written it")
}

/// Proves that no request to a service fails while `change` has it change its points. One whose
/// introduction is lost, since its point closes just then, takes half a minute: the client makes
/// another one after three times its circuit build time-out.
pub(crate) fn loses_no_request(service: &Service, change: impl FnOnce()) {
    let (lab, client) = crate::lab();
    // A point that goes on to acknowledge introductions could take the next one as well.
    let _stirring = client.stirring(lab.relays()).expect("tor answers");
    let before = said(lab).len();
    let ((), fetched) = Fetched::during(client, &service.onion, change);
    let said = said(lab).split_off(before);
    let given_up = said.matches(GIVEN_UP).count();
    assert_eq!(
        fetched.unexcused(given_up),
        0,
        "{given_up} given up by the client; {fetched:#?}\n{}\nits client says:\n{said}",
        service.log()
    );
    let served = fetched.count - fetched.failed.len();
    assert!(served >= REQUESTS_MIN, "only {served} requests were served; the client says:\n{said}");
}
