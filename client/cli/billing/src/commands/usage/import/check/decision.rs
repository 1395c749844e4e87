//! Applies `--skip-counted` and `--count-again` to what the check has found. If no flag decides, the import stops.

use super::super::options::{Import, MAX_NAMED};
use super::findings::{Findings, Listed};
use std::collections::{BTreeSet, HashSet};
use tercet::terminal::grouped;
use tercet_cli_kit::exit::{Failure, REFUSED};

const BY_HAND: &str = "leave those rows out of the file, and import any difference with --count-again";

/// Returns the hashes of the keys of the rows that are not sent. Only a CSV file can replace earlier rows.
pub fn left_out(command: &Import, found: &Findings, is_csv: bool) -> Result<HashSet<u64>, Failure> {
    let Findings { counted, equal, replaced, reversals, on_erased_days, undecided, .. } = found;
    let examples =
        |lines: &[u64], what| Vec::from_iter(lines.iter().take(MAX_NAMED).map(|line| format!("line {line}: {what}")));
    let refusal = |paragraphs: String, advice: &str| {
        Err(Failure::new(REFUSED, format!("{paragraphs}nothing was imported; {advice}")))
    };

    if !on_erased_days.is_empty() && !command.count_again {
        let examples = examples(on_erased_days, "its customer has erased usage on that day");
        let what = "of the rows may overlap erased usage, which cannot be replaced";
        let advice = format!("pass --count-again if they are other usage; otherwise {BY_HAND}");
        return refusal(paragraph(on_erased_days.len(), what, &examples), &advice);
    }

    if !undecided.is_empty() {
        let examples = examples(undecided, "an earlier row has its quantities, and the same time in UTC");
        let advice = "check this file's --zone; if it is right, pass --skip-counted if they are that usage, \
                      or --count-again if that was another file with a wrong zone";
        return refusal(
            paragraph(undecided.len(), "of the rows equal rows that were imported in another zone", &examples),
            advice,
        );
    }

    if replaced.count > reversals.len() {
        let what = "of the earlier rows cannot be taken back, because a meter counts events or groups by a quantity";
        return refusal(paragraph(replaced.count - reversals.len(), what, &replaced.examples), BY_HAND);
    }

    match overlap(command, found, is_csv) {
        Some((paragraphs, advice)) => refusal(paragraphs, &advice),
        None => Ok(counted.iter().chain(equal.iter().filter(|_| command.skip_counted)).copied().collect()),
    }
}

/// Fails if usage that was counted during the import would have stopped it.
pub fn after_race(command: &Import, found: &Findings, is_csv: bool) -> Result<(), Failure> {
    let Some((paragraphs, advice)) = overlap(command, found, is_csv) else { return Ok(()) };
    let what = "the rows overlap usage that was imported at the same time, and both are counted";
    Err(Failure::new(REFUSED, format!("{what}\n{paragraphs}run the command again; {advice}")))
}

/// Describes the overlap that no flag has decided, and names the flags that would.
fn overlap(command: &Import, found: &Findings, is_csv: bool) -> Option<(String, String)> {
    let none = Listed::default();
    let (lacked, doubled) = (if found.is_repeat { &none } else { &found.lacked }, &found.doubled);
    let repeats = if command.skip_counted { &none } else { &found.repeats };
    if command.count_again || lacked.count + repeats.count + doubled.count == 0 {
        return None;
    }

    let lacks = format!(
        "of the earlier rows ({}) lie in the file's period and are not in it, so usage may count twice",
        lacked.total
    );
    let paragraphs = paragraph(lacked.count, &lacks, &lacked.examples)
        + &paragraph(repeats.count, "of the rows look like counted usage, and would count twice", &repeats.examples)
        + &paragraph(
            doubled.count,
            "of the rows are counted, and so is other usage that equals them",
            &doubled.examples,
        );

    let flags = BTreeSet::from_iter([lacked, repeats, doubled].into_iter().flat_map(|it| it.flags.clone()));
    let mut advice = "these flags decide:".to_owned();
    if is_csv {
        advice += &format!("\n  {} to take back the earlier rows; check with --dry-run", replacing(&flags));
    }
    if repeats.count > 0 {
        advice += "\n  --skip-counted to leave out the rows that look like counted usage";
    }
    advice += "\n  --count-again if the rest is other usage, or once negative quantities have taken it back";
    Some((paragraphs, advice))
}

/// A repeated file adds nothing, so the rows that it lacks stay as they were decided. Its user may still have meant to remove them.
pub fn warning(command: &Import, found: &Findings) -> Option<String> {
    let Listed { count, total, flags, .. } = &found.lacked;
    (*count > 0 && !command.count_again).then(|| {
        format!(
            "this file was imported before. {} of the earlier rows ({total}) in its period are not in it, and stay counted; {} takes them back",
            grouped(*count as u64),
            replacing(flags)
        )
    })
}

/// `--replace`, with the first few flags that it needs.
fn replacing(flags: &BTreeSet<String>) -> String {
    let more = (flags.len() > MAX_NAMED).then_some("...");
    Vec::from_iter(["--replace"].into_iter().chain(flags.iter().take(MAX_NAMED).map(String::as_str)).chain(more))
        .join(" ")
}

fn paragraph(count: usize, what: &str, examples: &[String]) -> String {
    let examples = String::from_iter(examples.iter().take(count.min(MAX_NAMED)).map(|it| format!("  {it}\n")));
    if count == 0 { String::new() } else { format!("{} {what}\n{examples}", grouped(count as u64)) }
}
