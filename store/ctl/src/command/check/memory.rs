//! Reads a member's memory usage from its metrics.

use crate::Error;
use crate::client::Options;
use crate::client::http::get;
use crate::command::write;

const METRIC: &str = "process_resident_memory_bytes ";

/// The resident memory of the first endpoint, in bytes. `when` is "before" or "after", for the failure message.
pub async fn resident(options: &Options, when: &str) -> Result<f64, Error> {
    let value = match get(options, "/metrics").await {
        Ok(text) => find(&text),
        Err(error) => {
            write(format!("fetch error: {error}\n").as_bytes())?;
            None
        }
    };
    if let Some(bytes) = value {
        return Ok(bytes);
    }
    write(format!("FAIL: Could not read {} {when} the put operations.\n", METRIC.trim_end()).as_bytes())?;
    Err(Error::Reported)
}

fn find(metrics: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(METRIC)?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metric_is_found_among_others_and_their_comments() {
        let text = "# TYPE process_resident_memory_bytes gauge\nprocess_resident_memory_bytes 1.5e+07\nother 1\n";
        assert_eq!(find(text), Some(15_000_000.0));
        assert_eq!(find("other 1\n"), None);
    }
}
