//! A client: a task that sends one request after the other and hands a sample of each to the
//! collector.
//!
//! ```text
//!   due at its intended start --> connect (unless kept) --> send --> head --> body --> sample
//!        ^                                                                               |
//!        '-------------------------------------------------------------------------------'
//! ```
//!
//! A whole request has one deadline, counted from its intended start. A request that fails does not
//! fail the run: its sample has the failure.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::OptionFuture;
use tokio::sync::mpsc::Sender;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::browser::{Browser, Visit};
use crate::circuit::{Circuit, Trace};
use crate::exchange::{Link, OpenCount};
use crate::failure::Failure;
use crate::limits::FAILURE_REST;
use crate::plan::{Circuits, Load, Plan};
use crate::report::Sample;
use crate::schedule;
use crate::socks;

/// What all clients of a run share.
pub(crate) struct Shared {
    /// What to do.
    pub(crate) plan: Plan,
    /// Given if each request that is due begins a visit.
    browser: Option<Browser>,
    /// Visits that have begun.
    visitors: AtomicU64,
    /// When the run began.
    pub(crate) start: Instant,
    /// The number of the next request; clients take from it.
    next: AtomicU64,
    /// Requests that have begun; clients count, the collector reads it at an interruption.
    begun: AtomicU64,
    /// Connections that are open.
    pub(crate) open: OpenCount,
}

/// One client.
pub(crate) struct Client {
    shared: Arc<Shared>,
    /// From 0.
    number: usize,
    /// Its share of the proxies.
    proxy: SocketAddr,
    /// Its circuits.
    user: String,
    /// Whether those circuits have not carried a stream yet.
    user_is_new: bool,
    /// A connection that may be used again.
    link: Option<Link>,
}

impl Shared {
    /// For a run that begins now.
    pub(crate) fn new(plan: Plan, browser: Option<Browser>) -> Shared {
        Shared {
            plan,
            browser,
            visitors: AtomicU64::new(0),
            start: Instant::now(),
            next: AtomicU64::new(0),
            begun: AtomicU64::new(0),
            open: OpenCount::default(),
        }
    }

    /// The number of a request to send; `None` when there have been enough.
    fn take_number(&self) -> Option<u64> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        (number < self.plan.requests).then_some(number)
    }

    /// How many requests should have begun by now: those that did, and in an open loop those that
    /// are due and find no client.
    pub(crate) fn due(&self) -> u64 {
        let next = self.next.load(Ordering::Relaxed);
        let unclaimed = schedule::open_due(&self.plan, next, self.start.elapsed());
        self.begun.load(Ordering::Relaxed) + unclaimed
    }
}

impl Client {
    /// Client number `number`, from 0.
    pub(crate) fn new(shared: Arc<Shared>, number: usize) -> Client {
        let proxy = shared.plan.socks[number % shared.plan.socks.len()];
        let user = socks::fresh_user();
        Client { shared, number, proxy, user, user_is_new: true, link: None }
    }

    /// Send requests until the plan has no more.
    pub(crate) async fn work(mut self, samples: Sender<Sample>) {
        let shared = Arc::clone(&self.shared);
        let mut index = 0_u32;
        while let Some(intended) = self.next_request(index).await {
            let outcome = match &shared.browser {
                Some(browser) => self.visit(browser, intended, &samples).await,
                None => {
                    let sample = self.request(intended, None).await;
                    let outcome = sample.outcome;
                    samples.send(sample).await.ok().map(|()| outcome)
                }
            };
            let Some(outcome) = outcome else { return };
            if outcome.is_err() && shared.plan.load == Load::Closed {
                sleep_until(Instant::now() + FAILURE_REST).await;
            }
            index = index.saturating_add(1);
        }
    }

    /// Wait until the next request is due, and say when it was meant to begin; `index` is the
    /// number of requests that this client has sent.
    async fn next_request(&self, index: u32) -> Option<Instant> {
        let Shared { plan, start, .. } = &*self.shared;
        let after_start = match plan.load {
            Load::Closed if index == 0 => schedule::first(plan, self.number),
            Load::Closed => start.elapsed(),
            Load::Open { rate } => schedule::open(self.shared.take_number()?, rate, plan.ramp),
            Load::Hold { every } => schedule::hold(plan, self.number, every, index),
        };
        if after_start >= plan.duration {
            if let Load::Hold { .. } = plan.load {
                // Held to the end, though there is nothing more to send.
                sleep_until(*start + plan.duration).await;
            }
            return None;
        }
        let intended = *start + after_start;
        sleep_until(intended).await;
        // In an open loop the number belongs to the instant; else to the first client that asks.
        if !matches!(plan.load, Load::Open { .. }) {
            self.shared.take_number()?;
        }
        self.shared.begun.fetch_add(1, Ordering::Relaxed);
        Some(intended)
    }

    /// Be one visitor, whose first page was meant to begin at `intended`. Returns the end of the
    /// last page; `None` if the run is over.
    async fn visit(
        &mut self,
        browser: &Browser,
        mut intended: Instant,
        samples: &Sender<Sample>,
    ) -> Option<Result<(), Failure>> {
        let shared = Arc::clone(&self.shared);
        let end = shared.start + shared.plan.duration;
        let mut visit = Visit::new(browser, shared.visitors.fetch_add(1, Ordering::Relaxed));
        self.take_new_circuit();
        for page in 1..=browser.pages {
            let sample = self.request(intended, Some(&mut visit)).await;
            let outcome = sample.outcome;
            samples.send(sample).await.ok()?;
            if outcome.is_err() {
                return Some(outcome);
            }
            intended = Instant::now() + browser.pause;
            sleep_until(intended.min(end)).await;
            if intended >= end {
                break;
            }
            shared.begun.fetch_add(u64::from(page < browser.pages), Ordering::Relaxed);
        }
        Some(Ok(()))
    }

    fn take_new_circuit(&mut self) {
        self.user = socks::fresh_user();
        self.user_is_new = true;
        self.link = None;
    }

    /// Send one request, or load one page of a `visit`, that was meant to begin at `intended`.
    async fn request(&mut self, intended: Instant, visit: Option<&mut Visit<'_>>) -> Sample {
        let shared = Arc::clone(&self.shared);
        let begun = Instant::now();
        if shared.plan.circuits == Circuits::Fresh {
            self.take_new_circuit();
        }
        let circuit =
            Circuit { plan: &shared.plan, proxy: self.proxy, user: &self.user, open: &shared.open };
        let mut trace = Trace::default();
        let exchange = async {
            match visit {
                Some(visit) => visit.load_page(circuit, &mut trace).await,
                None => circuit.fetch(&mut self.link, &mut trace).await,
            }
        };
        let deadline = intended + shared.plan.timeout;
        let ended =
            OptionFuture::from((begun < deadline).then(|| timeout_at(deadline, exchange))).await;
        let outcome = ended.and_then(Result::ok).unwrap_or(Err(Failure::Timeout(trace.phase)));
        let new_circuit = self.user_is_new && trace.connected.is_some();
        self.user_is_new &= !new_circuit;
        let since = |instant: Instant| instant.saturating_duration_since(shared.start);
        Sample {
            client: self.number,
            intended: since(intended),
            start: since(begun),
            connected: trace.connected.map(since),
            first_byte: trace.first_byte.map(since),
            last_byte: trace.last_byte.map(since),
            ended: since(Instant::now()),
            bytes: trace.bytes,
            connections: trace.connections,
            new_circuit,
            resent: trace.resent,
            outcome,
        }
    }
}
