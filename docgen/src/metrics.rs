//! The reference of the metrics, from the collectors that members and the operator register.

use prometheus::core::Desc;

use crate::markdown::{Page, code};

pub(crate) fn page() -> Page {
    let mut page = Page::new("Metrics", "store/server/src/telemetry/metrics and operator/src/telemetry/metrics.rs");
    page.block("A metric with labels appears with its first sample. [Monitoring](../monitoring.md) covers scraping, dashboards and alerts, and [Backups](../backups.md) the metrics of `quoratectl backup follow`.");
    for (title, mut descriptors) in [
        ("Members", quorate::member::metric_descriptors()),
        ("Operator", quorate_operator::telemetry::metrics::Metrics::default().into_descriptors()),
    ] {
        descriptors.sort_by(|a, b| a.fq_name.cmp(&b.fq_name));
        page.block(&format!("## {title}"));
        page.table(["Metric", "Labels", "Description"], descriptors.iter().map(row));
    }
    page
}

fn row(metric: &Desc) -> [String; 3] {
    let constant = metric.const_label_pairs.iter().map(|pair| code(pair.name()));
    let labels: Vec<String> = constant.chain(metric.variable_labels.iter().map(code)).collect();
    [code(&metric.fq_name), labels.join(", "), metric.help.clone()]
}
