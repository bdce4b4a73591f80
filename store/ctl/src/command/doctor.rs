//! `doctor`. Quorate only, but it also works with etcd.

use super::{Context, write};
use crate::Error;
use crate::doctor::{self, Report};
use crate::flags::{Flag, Kind, flag};
use crate::render::Format;

pub(crate) const DETAILS: &str = "\
Reads the status, alarms and metrics of each endpoint, and changes nothing. It exits with 1 if it finds an error, and with 0 for warnings.
The support bundle holds these responses and the findings, and no keys, values, users or credentials.";

const CLUSTER: Flag = flag("cluster", Kind::Bool(false), "use all endpoints from the cluster member list");
pub(crate) const BUNDLE: Flag =
    flag("bundle", Kind::Text(""), "write a support bundle to this new file, such as support.tar.gz");

pub(crate) const FLAGS: &[Flag] = &[CLUSTER, BUNDLE];

pub(super) async fn run(context: &Context) -> Result<(), Error> {
    let settings = &context.settings;
    if !context.args().is_empty() {
        return Err(Error::Arguments("doctor takes no arguments"));
    }
    settings.format.ensure_not_table()?;
    settings.format.ensure_not_fields()?;
    settings.format.ensure_not_protobuf()?;
    let report = doctor::examine(&settings.client, settings.command_timeout, context.parsed.bool(&CLUSTER)).await?;
    finish(&report, settings.format == Format::Json, context.parsed.text(&BUNDLE))
}

/// Prints the findings, and writes the bundle unless its path is empty.
pub(crate) fn finish(report: &Report, is_json: bool, bundle: &str) -> Result<(), Error> {
    write(if is_json { report.json() } else { report.text() }.as_bytes())?;
    if !bundle.is_empty() {
        let named = |error: std::io::Error| {
            std::io::Error::new(error.kind(), format!("cannot write the support bundle {bundle}: {error}"))
        };
        report.write_bundle(bundle.as_ref()).map_err(named)?;
        eprintln!("Wrote the support bundle {bundle}");
    }
    if report.has_errors() { Err(Error::Reported) } else { Ok(()) }
}
