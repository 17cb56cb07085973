//! The visitors, who behave as C tor does. Each second one comes who is new, and one who has been
//! here before.
//!
//! A visitor fetches the descriptor again only when all its points have failed, and avoids a failed
//! point for two minutes. It gives up if the new descriptor has no other point. A point fails only
//! if its relay does not know it. A visit is lost at the first point that is silent or leaves its
//! request unanswered, although C tor might try another.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rustbalance_onion::simulation::{PointKey, VisitOutcome};
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::backend::ClientKind;
use crate::random::ms;
use crate::tor::{self, Descriptor, Rendezvous};
use crate::world;

const RETURNING_VISITORS: usize = 12;
const FAILURE_MEMORY: Duration = Duration::from_secs(120);

/// A visit that has ended.
#[derive(Clone)]
pub(crate) struct Visit {
    pub began_at: Duration,
    pub is_returning: bool,
    pub outcome: VisitOutcome,
    /// The last point that was tried, and the descriptor that has it.
    pub point: Option<PointKey>,
    pub descriptor: Option<Arc<Descriptor>>,
    pub rendezvous: Option<Rendezvous>,
}

#[derive(Default)]
struct Visitor {
    descriptor: Option<Arc<Descriptor>>,
    failed_at: BTreeMap<PointKey, Duration>,
}

/// Sends visitors for as long as the future is polled.
pub(crate) async fn run() {
    let returning = Vec::from_iter((0..RETURNING_VISITORS).map(|_| Rc::default()));
    for visitor in returning.iter().cycle() {
        spawn_local(visit(Rc::default(), false));
        spawn_local(visit(Rc::clone(visitor), true));
        sleep(Duration::from_secs(1)).await;
    }
}

async fn visit(visitor: Rc<RefCell<Visitor>>, is_returning: bool) {
    let began_at = world::now();
    let mut visit = Visit {
        began_at,
        is_returning,
        outcome: VisitOutcome::Gone,
        point: None,
        descriptor: None,
        rendezvous: None,
    };
    let mut has_fetched = false;
    while visit.outcome == VisitOutcome::Gone {
        let usable = visitor.borrow().usable_point();
        if let Some(point) = usable {
            has_fetched = false;
            visit.point = Some(point);
            visit.descriptor.clone_from(&visitor.borrow().descriptor);
            (visit.outcome, visit.rendezvous) = tor::introduce(point, ClientKind::Visitor).await;
            if visit.outcome == VisitOutcome::Gone {
                visitor.borrow_mut().failed_at.insert(point, world::now());
            }
        } else if has_fetched {
            break;
        } else {
            has_fetched = true;
            let descriptor = fetch().await;
            visitor.borrow_mut().descriptor = descriptor;
        }
    }
    world::with(|world| world.visits.push(visit));
}

async fn fetch() -> Option<Arc<Descriptor>> {
    sleep(ms(500..=2000)).await;
    world::with(|world| {
        let relays = &world.relays;
        let mut hsdirs = relays.asked.clone();
        hsdirs.shuffle(&mut rand::rng());
        hsdirs.iter().find_map(|hsdir| relays.held(hsdir, relays.client_key))
    })
}

impl Visitor {
    fn usable_point(&self) -> Option<PointKey> {
        let mut points = self.descriptor.as_ref()?.points.clone();
        let is_avoided = |at: &Duration| world::now() < *at + FAILURE_MEMORY;
        points.retain(|point| !self.failed_at.get(point).is_some_and(is_avoided));
        points.choose(&mut rand::rng()).copied()
    }
}
