//! `aquifer plan`: sizes a cluster for a load that is given, or that is measured on a running cluster.

mod arguments;
mod measure;
mod text;

use std::error::Error;
use std::process::ExitCode;

use aquifer_planner::{Plan, Site};
use aquifer_runtime::boxed;
use serde::Serialize;

pub use self::arguments::PlanArguments;
use self::measure::Measurement;

/// The exit code if the load exceeds a limit.
const DOES_NOT_FIT: u8 = 3;

#[derive(Serialize)]
struct Report {
    fits: bool,
    site: Site,
    measured: Option<Measurement>,
    plan: Plan,
}

/// Prints the plan.
///
/// # Errors
/// The load is incomplete, or the cluster cannot be measured.
#[boxed(?Send)]
pub async fn run(arguments: &PlanArguments) -> Result<ExitCode, Box<dyn Error>> {
    let measured = match arguments.connection.names_cluster() {
        true => Some(measure::measure(&arguments.connection.client()?, arguments.sample()).await?),
        false => None,
    };
    let site = arguments.site(measured.as_ref())?;
    let plan = Plan::new(&site);
    let report = Report { fits: plan.fits(), site, measured, plan };
    arguments.connection.print_result(&report, text::render(&report));
    Ok(if report.fits { ExitCode::SUCCESS } else { ExitCode::from(DOES_NOT_FIT) })
}
