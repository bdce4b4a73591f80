//! Merges the sections of a new results page with those of the old one.

use clap::ValueEnum;

use crate::suite::{CHOSEN, Suite};

/// The prefix of each section of a page.
const SECTION: &str = "\n## ";
/// The first section behind the results.
pub const AFTER_RESULTS: &str = "Comparing two builds";

/// A new page, with the results of those suites that only the old one has. Together they take hours, so they are measured one at a time.
///
/// If both pages have the same title, the old text before the first section is kept, because it holds a manually maintained summary.
pub fn with_other_suites(new: &str, old: &str) -> String {
    let is_named = |section: &str, title: &str| section.lines().next() == Some(title);
    let mut sections: Vec<&str> = new.split(SECTION).collect();
    let Some(mut index) = sections.iter().position(|section| is_named(section, AFTER_RESULTS)) else {
        return new.into();
    };
    if let Some((summary, _)) = old.split_once(SECTION)
        && old.lines().next() == new.lines().next()
    {
        sections[0] = summary;
    }
    for title in Suite::value_variants().iter().map(|suite| suite.title()).chain([CHOSEN]).rev() {
        if let Some(found) = sections.iter().position(|section| is_named(section, title)) {
            index = found;
        } else if let Some(kept) = old.split(SECTION).find(|section| is_named(section, title)) {
            sections.insert(index, kept);
        }
    }
    sections.join(SECTION)
}
