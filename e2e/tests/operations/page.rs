//! Parses the tested scenarios of `docs/operations.md`, and the shell functions that they use.

use std::fs;
use std::path::Path;

/// One scenario: a heading, numbered steps that each end in a command, and the client impact.
#[derive(Debug)]
pub struct Line {
    /// Its position on the page, from 0.
    pub number: usize,
    pub what: String,
    pub commands: Vec<String>,
    /// The effect on clients.
    pub notice: String,
}

impl Line {
    /// Whether the page says that clients lose data.
    pub fn loses_data(&self) -> bool {
        self.notice.contains("is gone")
    }

    fn read((number, section): (usize, &str)) -> Line {
        let lines = section.lines().take_while(|line| !line.starts_with('#'));
        let lines: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
        let [what, steps @ .., notice] = lines.as_slice() else { panic!("incomplete scenario: {section}") };
        assert!(!steps.is_empty() && notice.starts_with("Client impact: "), "incomplete scenario: {section}");
        let command = |step: &str| {
            let inside = step.split_once(": `").and_then(|(_, rest)| rest.strip_suffix('`'));
            inside.unwrap_or_else(|| panic!("the step does not end in a command: {step}")).to_owned()
        };
        Line {
            number,
            what: (*what).to_owned(),
            commands: steps.iter().copied().map(command).collect(),
            notice: (*notice).to_owned(),
        }
    }
}

#[derive(Debug)]
pub struct Page {
    pub lines: Vec<Line>,
    /// The block of shell functions.
    pub functions: String,
}

impl Page {
    pub fn read() -> Page {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operations.md");
        let text = fs::read_to_string(path).unwrap();
        let lines: Vec<Line> = text.split("\n### Scenario: ").skip(1).enumerate().map(Line::read).collect();
        assert!(lines.len() > 10, "the page has {} scenarios", lines.len());
        let functions = text.split("```bash\n").nth(1).and_then(|rest| rest.split("```").next());
        Page { lines, functions: functions.expect("a block of functions").to_owned() }
    }
}
