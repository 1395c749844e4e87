//! Parses `commands.script`, which explains its own format.

pub const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/relay");

#[derive(Debug, PartialEq)]
pub enum Step {
    File(String, String),
    Setup(String),
    Command(String),
    Refused(String),
    Background(String),
    Action(String),
    Request { method: String, path: String, body: String },
    Check { command: String, text: String, is_wanted: bool },
    Exempt(Vec<String>),
    NeedsEngine,
}

impl Step {
    /// The commands and dashboard actions that this step accounts for.
    pub fn covers(&self) -> Vec<String> {
        match self {
            Self::Command(command) | Self::Background(command) => vec![command.clone()],
            Self::Action(query) => vec![query.replace('&', " ")],
            Self::Exempt(names) => names.clone(),
            _ => Vec::new(),
        }
    }
}

pub fn read(variables: &[(&str, &str)]) -> Vec<Step> {
    let text = std::fs::read_to_string(format!("{FOLDER}/commands.script")).unwrap();
    let text = variables.iter().fold(text, |text, (name, value)| text.replace(name, value));
    let mut steps = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let split = |at: &str| rest.split_once(at).map(|(left, right)| (left.to_owned(), right.to_owned()));
        let step = match word {
            "|" => {
                let Some(Step::File(_, text)) = steps.last_mut() else { panic!("no file is open: {line}") };
                *text += &format!("{rest}\n");
                continue;
            }
            "file" => Step::File(rest.to_owned(), String::new()),
            "setup" => Step::Setup(rest.to_owned()),
            "$" => Step::Command(rest.to_owned()),
            "!" => Step::Refused(rest.to_owned()),
            "&" => Step::Background(rest.to_owned()),
            "dashboard" => Step::Action(rest.to_owned()),
            "PUT" | "POST" | "DELETE" => {
                let (path, body) = split(" ").unwrap_or_else(|| (rest.to_owned(), String::new()));
                Step::Request { method: word.to_owned(), path, body }
            }
            "?" => {
                let (command, text) = split(" => ").or_else(|| split(" =! ")).expect(line);
                Step::Check { command, text, is_wanted: rest.contains(" => ") }
            }
            "exempt" => Step::Exempt(rest.split(", ").map(str::to_owned).collect()),
            "needs-engine" => Step::NeedsEngine,
            _ => panic!("unknown step: {line}"),
        };
        steps.push(step);
    }
    steps
}
