//! Parses the command line and the environment into one value per flag, following the rules of Go's `flag` package and
//! of etcd.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;

use super::error::Error;
use super::flag::{Flag, Support};
use super::gates::{ALL_ALPHA, ALL_BETA, GATES};
use super::table::{self, LEGACY};
use super::url::Url;
use super::value::{Effect, Gate, Kind, Value};
use super::{Warning, file};

/// What the command line asks for.
#[derive(Debug)]
pub enum ParsedCommand {
    Serve(Values),
    Help,
    Version,
    FlagsDoc,
}

#[derive(Debug, Clone, PartialEq)]
struct Set {
    value: Value,
    /// The variable that set it; `None` for the command line.
    variable: Option<String>,
}

/// The values that were set. All other flags have their defaults.
#[derive(Debug)]
pub struct Values {
    set: BTreeMap<&'static str, Set>,
    pub warnings: Vec<Warning>,
    /// Whether the values come from `--config-file`.
    from_file: bool,
}

const CONFIG_FILE: &str = "config-file";

/// Converts the environment to UTF-8. Unrelated variables may contain any bytes, and are skipped if they are not UTF-8.
///
/// # Errors
/// A flag's variable is not UTF-8. Skipping it would silently leave the flag at its default.
pub fn environment(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Vec<(String, String)>, Error> {
    let is_flag = |name: &String| table::all().any(|flag| flag.variables().contains(name));
    let mut texts = Vec::new();
    for (name, value) in variables {
        match (name.into_string(), value.into_string()) {
            (Ok(name), Ok(value)) => texts.push((name, value)),
            (Ok(name), Err(_)) if is_flag(&name) => return Err(Error::VariableNoText(name)),
            _ => {}
        }
    }
    Ok(texts)
}

/// Reads the arguments (without the binary's name) and the environment.
///
/// # Errors
/// The first invalid setting. Arguments are read before the environment, and a configuration file replaces both.
pub fn parse(
    arguments: impl IntoIterator<Item = String>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<ParsedCommand, Error> {
    let mut values = Values { set: BTreeMap::new(), warnings: Vec::new(), from_file: false };
    if let Some(asked) = values.read_arguments(arguments)? {
        return Ok(asked);
    }
    let environment: Vec<(String, String)> = environment.into_iter().collect();
    match values.config_file(&environment) {
        Some(path) => {
            let names = values.ignored_with_file(&environment);
            values = Values::of_file(&path)?;
            values.warnings.extend((!names.is_empty()).then_some(Warning::BesideFile { names }));
        }
        None => values.read_environment(environment)?,
    }
    values.move_to_successors();
    values.warn_of_ignored();
    Ok(ParsedCommand::Serve(values))
}

impl Values {
    fn read_arguments(&mut self, arguments: impl IntoIterator<Item = String>) -> Result<Option<ParsedCommand>, Error> {
        let mut arguments = arguments.into_iter().peekable();
        // etcd's image has no entrypoint, so commands written for it start with the binary's name. Quorate's image has
        // one.
        arguments.next_if(|first| !first.starts_with('-') && first.rsplit('/').next() == Some("etcd"));
        let mut version = false;
        while let Some(argument) = arguments.next() {
            let Some(name) = argument.strip_prefix('-') else { return Err(Error::Positional(argument)) };
            let name = name.strip_prefix('-').unwrap_or(name);
            if name.is_empty() || name.starts_with(['-', '=']) {
                return Err(Error::Syntax(argument));
            }
            let (name, given) = match name.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (name, None),
            };
            match name {
                "h" | "help" => return Ok(Some(ParsedCommand::Help)),
                "print-flags-doc" => return Ok(Some(ParsedCommand::FlagsDoc)),
                "version" => version = given.as_deref() != Some("false"),
                _ if LEGACY.contains(&name) => {
                    self.warnings.push(Warning::Inert { name: name.to_owned(), reason: "etcd ignores it, too" });
                }
                _ => {
                    let flag = table::find(name).ok_or_else(|| unknown(name))?;
                    let text = match given {
                        Some(text) => text,
                        None if flag.kind == Kind::Bool => "true".to_owned(),
                        None => arguments.next().ok_or(Error::NeedsArgument(flag.name))?,
                    };
                    self.set.insert(flag.name, Set { value: read(flag, &text)?, variable: None });
                }
            }
        }
        Ok(version.then_some(ParsedCommand::Version))
    }

    /// The path of the configuration file. The flag takes precedence over its variables.
    fn config_file(&self, environment: &[(String, String)]) -> Option<String> {
        let variable = |name: &str| environment.iter().find(|(known, _)| known == name).map(|(_, value)| value.clone());
        let mut named = vec![self.text(CONFIG_FILE)];
        named.extend(flag(CONFIG_FILE).variables().iter().filter_map(|name| variable(name)));
        named.into_iter().find(|path| !path.is_empty())
    }

    /// The flags and variables that are set but ignored, because a configuration file replaces them.
    fn ignored_with_file(&self, environment: &[(String, String)]) -> Vec<String> {
        let is_set = |name: &String| environment.iter().any(|(known, value)| known == name && !value.is_empty());
        let others = || table::all().filter(|flag| flag.name != CONFIG_FILE);
        let flags = others().filter(|flag| self.set.contains_key(flag.name)).map(|flag| format!("--{}", flag.name));
        flags.chain(others().flat_map(|flag| flag.variables()).filter(is_set)).collect()
    }

    fn of_file(path: &str) -> Result<Values, Error> {
        let settings = file::read(path)?;
        let mut set = BTreeMap::new();
        for file::Setting { key, flag, text } in settings.known {
            let value = flag.kind.parse(&text).map_err(|source| Error::InvalidKey { key, text, source })?;
            set.insert(flag.name, Set { value, variable: None });
        }
        let warnings = settings.unknown.into_iter().map(|key| Warning::UnknownKey { key }).collect();
        Ok(Values { set, warnings, from_file: true })
    }

    fn read_environment(&mut self, environment: impl IntoIterator<Item = (String, String)>) -> Result<(), Error> {
        let mut environment: BTreeMap<String, String> = environment
            .into_iter()
            .filter(|(name, _)| name.starts_with("ETCD_") || name.starts_with("QUORATE_"))
            .collect();
        for flag in table::all() {
            for variable in flag.variables() {
                let Some(text) = environment.remove(&variable).filter(|text| !text.is_empty()) else { continue };
                match self.set.get(flag.name) {
                    Some(Set { variable: None, .. }) => return Err(Error::Shadowed { variable }),
                    Some(Set { variable: Some(other), .. }) => {
                        return Err(Error::VariablesConflict(other.clone(), variable));
                    }
                    None => {}
                }
                let value = flag.kind.parse(&text).map_err(|source| Error::InvalidVariable {
                    variable: variable.clone(),
                    text,
                    source,
                })?;
                self.set.insert(flag.name, Set { value, variable: Some(variable) });
            }
        }
        environment.remove("ETCD_UNSUPPORTED_ARCH");
        self.warnings.extend(environment.into_keys().map(|variable| Warning::UnknownVariable { variable }));
        Ok(())
    }

    /// Moves the values of renamed flags to their current names.
    fn move_to_successors(&mut self) {
        for Flag { name, standing: support, .. } in table::all() {
            let Support::Renamed(successor) = *support else { continue };
            let Some(set) = self.set.remove(name) else { continue };
            self.warnings.push(Warning::Renamed { name, successor, is_overridden: self.set.contains_key(successor) });
            self.set.entry(successor).or_insert(set);
        }
    }

    /// Warns about settings without effect.
    fn warn_of_ignored(&mut self) {
        for (name, set) in &self.set {
            let flag = flag(name);
            if let Value::Gates(gates) = &set.value {
                self.warnings.extend(ignored_gates(gates));
            }
            match flag.standing {
                Support::Etcd | Support::Ours | Support::Renamed(_) => {}
                Support::Replaced(by) => {
                    self.warnings.push(Warning::Replaced { name: flag.name.to_owned(), by });
                }
                Support::Inert(reason) if set.value != default(flag) => {
                    self.warnings.push(Warning::Inert { name: flag.name.to_owned(), reason });
                }
                Support::Inert(_) => {}
            }
        }
    }

    /// Whether command line or environment set the flag.
    pub fn is_set(&self, name: &'static str) -> bool {
        self.set.contains_key(flag(name).name)
    }

    /// Whether the values come from a configuration file. etcd's checks for flags missing from the command line do not
    /// apply then.
    pub fn is_from_file(&self) -> bool {
        self.from_file
    }

    /// The variables that were used, for the log.
    pub fn variables(&self) -> Vec<String> {
        self.set.values().filter_map(|set| set.variable.clone()).collect()
    }

    fn get(&self, name: &'static str) -> Value {
        self.set.get(name).map_or_else(|| default(flag(name)), |set| set.value.clone())
    }

    /// Whether the flag differs from its default.
    pub fn is_given(&self, name: &'static str) -> bool {
        self.get(name) != default(flag(name))
    }

    pub fn bool(&self, name: &'static str) -> bool {
        let Value::Bool(value) = self.get(name) else { unreachable!("{name} is a Bool in the table") };
        value
    }

    pub fn int(&self, name: &'static str) -> i64 {
        let Value::Int(value) = self.get(name) else { unreachable!("{name} is an Int in the table") };
        value
    }

    pub fn uint(&self, name: &'static str) -> u64 {
        let Value::Uint(value) = self.get(name) else { unreachable!("{name} is a Uint in the table") };
        value
    }

    /// A number that the table limits to 32 bits.
    pub fn uint32(&self, name: &'static str) -> u32 {
        u32::try_from(self.uint(name)).expect("the table limits it to 32 bits")
    }

    pub fn duration(&self, name: &'static str) -> Duration {
        let Value::Duration(value) = self.get(name) else { unreachable!("{name} is a Duration in the table") };
        value
    }

    pub fn text(&self, name: &'static str) -> String {
        let Value::Text(value) = self.get(name) else { unreachable!("{name} is a Text or Choice in the table") };
        value
    }

    /// `None` when empty.
    pub fn path(&self, name: &'static str) -> Option<std::path::PathBuf> {
        Some(self.text(name)).filter(|text| !text.is_empty()).map(Into::into)
    }

    pub fn list(&self, name: &'static str) -> Vec<String> {
        let Value::List(value) = self.get(name) else { unreachable!("{name} is a List in the table") };
        value
    }

    /// etcd's feature gates, and whether each is on.
    pub fn gates(&self) -> impl Iterator<Item = (&'static Gate, bool)> {
        let Value::Gates(gates) = self.get("feature-gates") else { unreachable!("the gates are Gates in the table") };
        GATES.iter().map(move |gate| (gate, is_on(&gates, gate)))
    }

    pub fn urls(&self, name: &'static str) -> Vec<Url> {
        let Value::Urls(value) = self.get(name) else { unreachable!("{name} is Urls in the table") };
        value
    }
}

fn flag(name: &str) -> &'static Flag {
    table::find(name).unwrap_or_else(|| unreachable!("--{name} is not in the table"))
}

fn default(flag: &Flag) -> Value {
    flag.kind.parse(flag.default).expect("a test parses every default in the table")
}

fn read(flag: &'static Flag, text: &str) -> Result<Value, Error> {
    flag.kind.parse(text).map_err(|source| match flag.kind {
        Kind::Bool => Error::InvalidBool { name: flag.name, text: text.to_owned() },
        _ => Error::Invalid { name: flag.name, text: text.to_owned(), source },
    })
}

/// The value given for a gate, or `None` if it is not listed. If it is listed twice, the last value wins.
fn given(gates: &[(String, bool)], name: &str) -> Option<bool> {
    gates.iter().rev().find(|(given, _)| given == name).map(|(_, on)| *on)
}

fn is_on(gates: &[(String, bool)], gate: &Gate) -> bool {
    if [ALL_ALPHA, ALL_BETA].contains(&gate.name) {
        return given(gates, gate.name).unwrap_or(gate.default);
    }
    let all = given(gates, if gate.default { ALL_BETA } else { ALL_ALPHA });
    given(gates, gate.name).or(all).unwrap_or(gate.default)
}

/// The warnings about gates that were changed without effect.
fn ignored_gates(gates: &[(String, bool)]) -> impl Iterator<Item = Warning> {
    let changed = GATES.iter().filter(|gate| given(gates, gate.name).is_some_and(|is_on| is_on != gate.default));
    changed.filter_map(|gate| match gate.effect {
        Effect::Nothing(reason) | Effect::Refused(reason) => {
            Some(Warning::Inert { name: format!("feature-gates={}", gate.name), reason })
        }
        Effect::Works => None,
    })
}

/// Names the flag that was probably meant.
fn unknown(name: &str) -> Error {
    let plain = name.strip_prefix("experimental-").unwrap_or(name);
    let hint = match table::all().map(|flag| (distance(plain, flag.name), flag.name)).min() {
        Some((distance, meant)) if distance <= plain.len() / 4 => format!(" (did you mean --{meant}?)"),
        _ => String::new(),
    };
    Error::Unknown { name: name.to_owned(), hint }
}

/// The Levenshtein distance between two short strings.
fn distance(a: &str, b: &str) -> usize {
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.bytes().enumerate() {
            let substituted = diagonal + usize::from(x != y);
            diagonal = row[j + 1];
            row[j + 1] = substituted.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[b.len()]
}
