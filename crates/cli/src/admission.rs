//! `rustbalance admission`: tightens the admission of new clients for some time, or resets it.

use std::process::ExitCode;

use clap::{Args, Subcommand, value_parser};
use rustbalance_admin::limits::{
    TIGHTENING_EFFORT_MAX, TIGHTENING_RATE_MAX, TIGHTENING_SECONDS_MAX,
};
use rustbalance_admin::traffic::{AdmissionRequest, ServiceAdmission};
use rustbalance_status::AdmissionLimits;
use rustbalance_status::view::tightening_text;

use crate::args::Target;
use crate::output::show;

/// Arguments of `admission`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance admission tighten --rate 20 --effort 200 --for 600\n  \
        rustbalance admission reset\n\n\
        The service needs [service.pow]. Clients beyond the rate wait, and are lost if they solve \
        no puzzle. Open circuits go on.")]
pub(crate) struct AdmissionArgs {
    #[command(subcommand)]
    pub(crate) command: AdmissionSubcommand,
}

/// The subcommands of `admission`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum AdmissionSubcommand {
    /// Limit the rate of new clients, and make them solve a puzzle; never loosens
    Tighten {
        /// The most new clients a second, on this node
        #[arg(long, value_name = "N")]
        #[arg(value_parser = value_parser!(u32).range(1..=i64::from(TIGHTENING_RATE_MAX)))]
        rate: u32,

        /// The least effort of the puzzle, up to 10000
        #[arg(long, value_name = "N")]
        #[arg(value_parser = value_parser!(u32).range(1..=i64::from(TIGHTENING_EFFORT_MAX)))]
        effort: u32,

        /// How long the limits hold, up to 3600
        #[arg(long = "for", value_name = "SECONDS")]
        #[arg(value_parser = value_parser!(u64).range(1..=TIGHTENING_SECONDS_MAX))]
        seconds: u64,

        #[command(flatten)]
        scope: AdmissionScope,
    },
    /// End the limits before their time
    Reset(AdmissionScope),
}

/// The services that are meant.
#[derive(Clone, Debug, Args)]
pub(crate) struct AdmissionScope {
    /// Only this service; by default every one that has proof of work
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,

    #[command(flatten)]
    pub(crate) target: Target,
}

/// Runs `rustbalance admission`.
pub(crate) fn run(args: AdmissionArgs) -> ExitCode {
    let (scope, limits) = match args.command {
        AdmissionSubcommand::Tighten { rate, effort, seconds, scope } => {
            (scope, Some(AdmissionLimits::new(rate, effort, seconds)))
        }
        AdmissionSubcommand::Reset(scope) => (scope, None),
    };
    let request = AdmissionRequest { service: scope.service, limits };
    show(
        &scope.target,
        |socket| request.send(socket),
        |services| services.iter().map(format_service).collect(),
    )
}

fn format_service(ServiceAdmission { service, tightened }: &ServiceAdmission) -> String {
    let text = tightened.map_or("admission follows the configuration".to_owned(), tightening_text);
    format!("{service}: {text}\n")
}
