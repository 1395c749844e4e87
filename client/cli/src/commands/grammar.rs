//! The grammar that all commands share: the two spellings of a name with a tenant, the aliases, and advice for commands that
//! do not exist.
//!
//! An argument takes part through its placeholder, such as `value_name = "QUEUE"`. Its command then accepts `shop/x` and
//! `x --tenant shop`, and receives one form: a `String` as `shop/x`, and a typed id as `x` with its own `--tenant` set. A name
//! without either is passed on unchanged, so the context's tenant applies as the command decides.

use clap::builder::{StyledStr, ValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Command};
use std::any::TypeId;
use std::ffi::OsString;
use tercet_api::kinds::{self, Scope};
use tercet_core::ids::{HolderId, InvalidId, LeaseId, TenantId};
use tercet_core::quote;
use tercet_core::values::VALUE;

/// The placeholders of names that may have a tenant. Event IDs are not among them, because they may contain a slash.
const NAMES: [&str; 11] =
    ["AGENT", "ALERT", "OBJECT", "QUEUE", "ROLE", "SECRET", "SERVICE", "SERVICES", "SUBJECT", "TENANT/ROLE", PREFIX];
/// The placeholder for the start of values' names.
const PREFIX: &str = "TENANT/PREFIX";
/// The id of the argument that gives the kind of an `OBJECT`.
const KIND: &str = "kind";
/// The id of the `--tenant` that is added to a command without its own.
const ADDED: &str = "tenant_of_names";
/// Where only one word of a pair exists, the other is its alias.
const VERBS: [&str; 2] = ["get", "show"];
const FLAGS: [&str; 2] = ["plan", "dry-run"];

/// Adds `--tenant` and the aliases to a command and to all commands below it.
pub fn extended(command: Command) -> Command {
    let verb = lone(VERBS, |verb| command.find_subcommand(verb).is_some());
    let flag = lone(FLAGS, |flag| command.get_arguments().any(|it| it.get_long() == Some(flag)));
    let lacks_tenant = command.get_arguments().any(is_name) && !command.get_arguments().any(is_tenant);
    let command = command.mut_subcommands(|inner| match verb {
        Some((name, alias)) if inner.get_name() == name => extended(inner.visible_alias(alias)),
        _ => extended(inner),
    });
    let command = command.mut_args(|argument| match flag {
        Some((name, alias)) if argument.get_long() == Some(name) => argument.visible_alias(alias),
        _ if is_name(&argument) && has_type::<LeaseId>(&argument) => {
            argument.value_parser(local(|it| LeaseId::new(it)))
        }
        _ if is_name(&argument) && has_type::<HolderId>(&argument) => {
            argument.value_parser(local(|it| HolderId::new(it)))
        }
        _ => argument,
    });
    if !lacks_tenant {
        return command;
    }
    let tenant = Arg::new(ADDED).long("tenant").value_name("NAME").value_parser(clap::value_parser!(TenantId));
    command.arg(tenant.help("The tenant of a name that is not written as TENANT/NAME"))
}

/// Parses a command line with a command that [`extended`] returned.
pub fn parse(command: &mut Command, words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    // A first pass only finds the words, because the meaning of a name depends on other arguments.
    let found = untyped(command.clone()).ignore_errors(true).try_get_matches_from(words).unwrap_or_default();
    let (mut leaf, mut given) = (&mut *command, &found);
    while let Some((name, inner)) = given.subcommand() {
        (leaf, given) = (leaf.find_subcommand_mut(name).expect("both passes have the same commands"), inner);
    }
    *leaf = with_tenant(std::mem::take(leaf), given);
    command.try_get_matches_from_mut(words).map_err(|error| with_advice(error, command, found.subcommand_name()))
}

/// Makes the names and the `--tenant` of this command line complete each other, or refuses the flag.
fn with_tenant(command: Command, given: &ArgMatches) -> Command {
    let Some(flag) = command.get_arguments().find(|it| is_tenant(it)).map(|it| it.get_id().clone()) else {
        return command;
    };
    let arguments = command.get_arguments().filter(|it| is_name(it));
    let names =
        Vec::from_iter(arguments.flat_map(|it| values(given, it.get_id().as_str()).map(move |name| (it, name))));
    let Some(tenant) = values(given, flag.as_str()).next() else {
        let mut typed = names.iter().filter(|(argument, _)| !has_type::<String>(argument));
        let Some(tenant) = typed.find_map(|(_, name)| TenantId::new(name.split_once('/')?.0).ok()) else {
            return command;
        };
        // Clap takes only static text as a default.
        let tenant: &str = tenant.to_string().leak();
        return command.mut_args(|it| if is_tenant(&it) { it.default_value(tenant) } else { it });
    };
    let kind = values(given, KIND).next().and_then(kinds::find);
    // The name of a value may contain slashes, so its first part need not be a tenant.
    let is_path = |argument: &Arg| placeholder(argument) == PREFIX || kind.is_some_and(|kind| kind.name == VALUE);
    let mut qualified = names.iter().filter(|(it, _)| !is_path(it)).filter_map(|(_, name)| name.split_once('/'));
    let refusal = match (kind, qualified.find(|(named, _)| *named != tenant)) {
        (Some(kind), _) if matches!(kind.scope, Scope::Cluster | Scope::Single(_)) => {
            Some(format!("objects of kind {} have no tenant; leave out --tenant", kind.name))
        }
        (_, Some((named, name))) => Some(format!("{named}/{name} names another tenant; name only one of the two")),
        _ if names.is_empty() && flag == ADDED => {
            Some("it only completes a name, and none is given; add the name, or leave out --tenant".to_owned())
        }
        _ => None,
    };
    let start = format!("{tenant}/");
    command.mut_args(|argument| match (refusal.clone(), start.clone()) {
        (Some(why), _) if is_tenant(&argument) => argument.value_parser(move |_: &str| Err::<TenantId, _>(why.clone())),
        (None, start) if is_name(&argument) && has_type::<String>(&argument) => {
            let whole = move |name: &str| format!("{start}{}", name.strip_prefix(&start).unwrap_or(name));
            argument.value_parser(move |name: &str| Ok::<_, InvalidId>(whole(name)))
        }
        _ => argument,
    })
}

/// Adds the right command to the error for one that does not exist. `noun` is the word before it.
fn with_advice(mut error: clap::Error, root: &Command, noun: Option<&str>) -> clap::Error {
    let verb = error.get(ContextKind::InvalidSubcommand).filter(|_| error.kind() == ErrorKind::InvalidSubcommand);
    let advice = match (noun, verb.map(ToString::to_string).as_deref()) {
        (Some("queue"), Some("create")) => vec![
            "declare the queue in a file, and run `tercet apply -f FILE`".to_owned(),
            r#"such a file: queue = [{ name = "shop/jobs", home = "aws" }]"#.to_owned(),
            "`tercet explain queue` describes the fields".to_owned(),
        ],
        (None, Some(verb)) => {
            let has_verb = |noun: &&Command| !noun.is_hide_set() && noun.find_subcommand(verb).is_some();
            let whole = |noun: &Command| quote::Command::new("tercet").arg(noun.get_name()).arg(verb);
            root.get_subcommands().filter(has_verb).map(|noun| format!("did you mean `{}`?", whole(noun))).collect()
        }
        _ => Vec::new(),
    };
    if !advice.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(advice.iter().map(StyledStr::from).collect()));
    }
    error
}

/// The only word of a pair that exists, and the other one.
fn lone([one, other]: [&'static str; 2], exists: impl Fn(&str) -> bool) -> Option<(&'static str, &'static str)> {
    (exists(one) != exists(other)).then(|| if exists(one) { (one, other) } else { (other, one) })
}

/// A parser for `NAME` or `TENANT/NAME` that returns the name. [`with_tenant`] passes the tenant on.
fn local<T: Clone + Send + Sync + 'static>(new: fn(&str) -> Result<T, InvalidId>) -> ValueParser {
    ValueParser::new(move |text: &str| match text.split_once('/') {
        Some((tenant, name)) => TenantId::new(tenant).and_then(|_| new(name)),
        None => new(text),
    })
}

/// Lets every argument accept any value. It therefore refuses nothing that the real parsers accept, and prints none of their notes.
fn untyped(command: Command) -> Command {
    let any = |it: Arg| if it.get_action().takes_values() { it.value_parser(ValueParser::os_string()) } else { it };
    command.mut_args(any).mut_subcommands(untyped)
}

fn values<'a>(given: &'a ArgMatches, id: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    given.try_get_raw(id).ok().flatten().into_iter().flatten().filter_map(|value| value.to_str())
}

fn placeholder(argument: &Arg) -> &str {
    argument.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str())
}

fn is_name(argument: &Arg) -> bool {
    argument.get_action().takes_values() && NAMES.contains(&placeholder(argument))
}

fn is_tenant(argument: &Arg) -> bool {
    argument.get_long() == Some("tenant")
}

fn has_type<T: 'static>(argument: &Arg) -> bool {
    argument.get_value_parser().type_id() == TypeId::of::<T>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Cli;

    /// The placeholders of operands that are no names with a tenant.
    const PLAIN: &str = "ACTION CLOUD COMMAND CUSTOMER DEVICE DIR FILE GRANT HOST KIND KIND[.FIELD] NEW NODE NUMBER OLD \
                         OPTION PAYLOAD PERCENT PROGRAM RECEIVER SHELL VALUE";
    /// The commands whose operand `NAME` or `ID` is no name with a tenant.
    const WITHOUT_TENANT: &str = "account, device pin, event, evidence, pricing, queue peek, queue redrive, role prefer, \
                                  route challenge, tenant, token";

    fn leaves() -> Vec<(String, Command)> {
        let mut found = Vec::new();
        Cli::polished().get_subcommands().for_each(|it| crate::commands::tests::leaves(it, "", &mut found));
        found
    }

    /// What the command receives, or the error.
    fn read(line: &str) -> Result<String, String> {
        let words = Vec::from_iter(["tercet"].into_iter().chain(line.split_whitespace()).map(OsString::from));
        Cli::from_words(&words).map(|cli| format!("{cli:?}")).map_err(|error| error.to_string())
    }

    /// A command line with these words for `named`, and with all other operands and required options.
    fn line(path: &str, command: &Command, named: &Arg, words: &str) -> String {
        let is_needed = |it: &&Arg| *it == named || it.is_required_set() || it.is_positional();
        let mut needed = Vec::from_iter(command.get_arguments().filter(is_needed));
        needed.sort_by_key(|it| it.is_last_set());
        let written = needed.into_iter().map(|it| {
            let value = match it.get_id().as_str() {
                _ if it == named => words,
                KIND => "queue",
                _ => "1",
            };
            match it.get_long() {
                Some(long) if it.get_action().takes_values() => format!("--{long}={value}"),
                Some(long) => format!("--{long}"),
                None => format!("{} {value}", if it.is_last_set() { "--" } else { "" }),
            }
        });
        format!("{path} {}", Vec::from_iter(written).join(" "))
    }

    #[test]
    fn every_name_with_a_tenant_has_both_spellings_and_they_must_agree() {
        let mut count = 0;
        for (path, command) in leaves() {
            for named in command.get_arguments().filter(|it| is_name(it)) {
                let read = |words| read(&line(&path, &command, named, words));
                let [whole, flagged, both] = ["shop/it", "it --tenant shop", "shop/it --tenant shop"]
                    .map(|words| read(words).unwrap_or_else(|error| panic!("{path} {words}: {error}")));
                assert_eq!(flagged, both, "{path}");
                match has_type::<String>(named) {
                    true => assert!([whole, flagged].iter().all(|it| it.contains(r#""shop/it""#)), "{path}"),
                    false => assert!(whole == flagged && whole.contains("shop"), "{path}: {whole}"),
                }
                assert!(!read("it").unwrap().contains("shop"), "{path}");
                if placeholder(named) != PREFIX {
                    let error = read("bank/it --tenant shop").unwrap_err();
                    assert!(error.contains("bank/it names another tenant"), "{path}: {error}");
                }
                count += 1;
            }
        }
        assert!(count >= 38, "{count} names");
    }

    #[test]
    fn every_operand_is_known_to_have_a_tenant_or_none() {
        let mut unknown = Vec::new();
        for (path, command) in leaves().into_iter().filter(|(_, command)| !command.is_hide_set()) {
            let is_exempt = WITHOUT_TENANT.split(", ").any(|start| path.starts_with(start));
            let is_plain = |it: &Arg| match placeholder(it) {
                "NAME" | "ID" => is_exempt,
                other => PLAIN.split(' ').any(|plain| plain == other),
            };
            let needs_grammar = |it: &&Arg| has_type::<LeaseId>(it) || (it.is_positional() && !is_plain(it));
            let missed = command.get_arguments().filter(needs_grammar).filter(|it| !is_name(it));
            unknown.extend(missed.map(|it| format!("{path} {}", placeholder(it))));
        }
        assert!(unknown.is_empty(), "use a placeholder of NAMES, or list it as plain: {unknown:?}");
    }

    #[test]
    fn every_command_with_one_word_of_a_pair_takes_the_other() {
        let root = Cli::polished();
        for noun in root.get_subcommands().chain([&root]) {
            let [get, show] = VERBS.map(|verb| noun.find_subcommand(verb).is_some());
            assert_eq!(get, show, "{}", noun.get_name());
        }
        for (path, command) in leaves() {
            let longs = Vec::from_iter(command.get_arguments().filter_map(Arg::get_long_and_visible_aliases).flatten());
            assert_eq!(longs.contains(&"plan"), longs.contains(&"dry-run"), "{path}");
        }
        for (alias, original) in [
            ("role get shop/it", "role show it --tenant shop"),
            ("event show it", "event get it"),
            ("show role it --tenant shop", "get role it --tenant shop"),
            ("delete role it --dry-run", "delete role it --plan"),
            ("usage import it --plan", "usage import it --dry-run"),
        ] {
            assert_eq!(read(alias).unwrap(), read(original).unwrap());
        }
    }

    #[test]
    fn a_slash_that_names_no_tenant_is_kept() {
        for (line, received) in [
            ("event get bank/it --tenant shop", "bank/it"),
            ("get value pg/sync", "pg/sync"),
            ("get values pg/sync --tenant shop", "shop/pg/sync"),
            ("delete --tenant=shop value shop/pg/sync", "shop/pg/sync"),
            ("account create pg --values patroni/pg/ --tenant shop", "shop/patroni/pg/"),
            ("queue peek it a/b --tenant shop", "a/b"),
            ("queue consume it --tenant shop -- bin/work --tenant bank", "bin/work"),
        ] {
            assert!(read(line).unwrap().contains(&format!("{received:?}")), "{line}");
        }
    }

    #[test]
    fn a_tenant_is_never_ignored() {
        for (line, why) in [
            ("delete account ann --tenant shop", "kind account have no tenant"),
            ("get devices --tenant shop", "kind device have no tenant"),
            ("service place --tenant shop", "none is given"),
            ("device drain it --abandon-volumes --tenant shop", "none is given"),
            ("device drain it --abandon-volumes=db,bank/db --tenant shop", "bank/db names another tenant"),
            ("role show Shop!/it", "invalid value 'Shop!/it'"),
            ("role show shop/a/b", "invalid value 'shop/a/b'"),
            ("service show it --tenant a/b", "invalid value 'a/b'"),
        ] {
            let error = read(line).unwrap_err();
            assert!(error.contains(why), "{line}: {error}");
        }
    }
}
