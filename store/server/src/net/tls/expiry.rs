//! Metrics of the validity of the certificates in use.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};
use x509_parser::parse_x509_certificate;

use super::Plane;

/// Exports, for each plane, the validity of the certificate that expires first, including intermediate CAs.
pub struct CertificateExpiry {
    planes: Vec<(&'static str, Plane)>,
    not_before: IntGaugeVec,
    not_after: IntGaugeVec,
}

impl CertificateExpiry {
    /// `planes` contains each plane with its name.
    pub fn new(planes: Vec<(&'static str, Plane)>) -> CertificateExpiry {
        let gauges = |name, help| {
            IntGaugeVec::new(Opts::new(name, help), &["plane"]).expect("the metric names are valid and unique")
        };
        CertificateExpiry {
            planes,
            not_before: gauges(
                "quorate_tls_certificate_not_before_timestamp_seconds",
                "Unix time at which the earliest-expiring TLS certificate in use becomes valid.",
            ),
            not_after: gauges(
                "quorate_tls_certificate_not_after_timestamp_seconds",
                "Earliest expiry of the TLS certificates in use, as Unix time.",
            ),
        }
    }
}

/// The validity of a plane's certificate.
fn earliest_validity(plane: &Plane) -> Option<(i64, i64)> {
    // Check the files for changes as before a handshake, so that new certificates are noticed even if no client
    // connects.
    let material = plane.live.fresh();
    let chains = material.server.cert.iter().chain(&material.client.cert);
    let validities = chains.filter_map(|certificate| {
        let (_, certificate) = parse_x509_certificate(certificate).ok()?;
        let validity = certificate.validity();
        Some((validity.not_before.timestamp(), validity.not_after.timestamp()))
    });
    validities.min_by_key(|(_, end)| *end)
}

impl Collector for CertificateExpiry {
    fn desc(&self) -> Vec<&Desc> {
        [self.not_before.desc(), self.not_after.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        for (name, plane) in &self.planes {
            if let Some((start, end)) = earliest_validity(plane) {
                self.not_before.with_label_values(&[name]).set(start);
                self.not_after.with_label_values(&[name]).set(end);
            }
        }
        [self.not_before.collect(), self.not_after.collect()].concat()
    }
}
