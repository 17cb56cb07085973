//! `rustbalance admission`: tightens the admission of new clients for some time, or resets it.

use std::process::ExitCode;

use rustbalance_admin::status::view::tightening_text;
use rustbalance_admin::traffic::{AdmissionLimits, AdmissionRequest, ServiceAdmission};

use crate::args::{AdmissionArgs, AdmissionSubcommand};
use crate::output::show;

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
