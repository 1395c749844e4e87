//! Parses the scripts. `commands.script` explains their format.

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/relay");

/// What a command may do differently with a lying cloud.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Freedom {
    /// It changes something, so its output is not compared.
    Writes,
    /// Its output is that with honest clouds, or says which cloud answered.
    Reads,
    /// Its output has a part for each cloud.
    Compares,
    /// Its subject includes the liar's own nodes, so it may also fail, if it names the liar.
    NeedsLiar,
}

#[derive(Debug, PartialEq)]
pub enum Step {
    File(String, String),
    Setup(String),
    Command { line: String, freedom: Freedom, repeats: bool, code: i32 },
    Background(String),
    Stop,
    Pages(String),
    Action(String),
    Request { method: String, path: String, body: String },
    Check { command: String, text: String, is_wanted: bool },
    Exempt(Vec<String>),
    Unfinished(Vec<String>),
}

impl Step {
    /// The commands and dashboard actions that this step accounts for.
    pub fn covers(&self) -> Vec<String> {
        match self {
            Self::Command { line, .. } | Self::Background(line) => vec![line.clone()],
            Self::Action(query) => vec![query.replace('&', " ")],
            Self::Exempt(names) => names.clone(),
            _ => Vec::new(),
        }
    }
}

pub fn read(name: &str, variables: &[(&str, String)]) -> Vec<Step> {
    let text = std::fs::read_to_string(format!("{FOLDER}/{name}.script")).unwrap();
    let text = variables.iter().fold(text, |text, (name, value)| text.replace(name, value));
    let mut steps = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let split = |at: &str| rest.split_once(at).map(|(left, right)| (left.to_owned(), right.to_owned()));
        let command = |freedom, repeats| {
            let (line, code) =
                split(" # exit ").map_or((rest.to_owned(), 0), |(line, code)| (line, code.parse().unwrap()));
            Step::Command { line, freedom, repeats, code }
        };
        let step = match word {
            "|" => {
                let Some(Step::File(_, text)) = steps.last_mut() else { panic!("no file is open: {line}") };
                *text += &format!("{rest}\n");
                continue;
            }
            "file" => Step::File(rest.to_owned(), String::new()),
            "setup" => Step::Setup(rest.to_owned()),
            "$" => command(Freedom::Writes, false),
            "$$" => command(Freedom::Writes, true),
            "=" => command(Freedom::Reads, true),
            "%" => command(Freedom::Compares, true),
            "~" => command(Freedom::NeedsLiar, true),
            "!" => command(Freedom::NeedsLiar, false),
            "&" => Step::Background(rest.to_owned()),
            "stop" => Step::Stop,
            "pages" => Step::Pages(rest.to_owned()),
            "dashboard" => Step::Action(rest.to_owned()),
            "GET" | "PUT" | "POST" | "DELETE" => {
                let (path, body) = split(" ").unwrap_or_else(|| (rest.to_owned(), String::new()));
                Step::Request { method: word.to_owned(), path, body }
            }
            "?" => {
                let (command, text) = split(" => ").or_else(|| split(" =! ")).expect(line);
                Step::Check { command, text, is_wanted: rest.contains(" => ") }
            }
            "exempt" => Step::Exempt(rest.split(", ").map(str::to_owned).collect()),
            "unfinished" => Step::Unfinished(rest.split(", ").map(str::to_owned).collect()),
            _ => panic!("unknown step: {line}"),
        };
        steps.push(step);
    }
    steps
}
