//! Applies `--replace`, `--skip-counted` and `--count-again` to the rows that overlap counted usage. If no flag decides, the import stops.

use super::history::History;
use super::marks::Mark;
use super::overlap::{MAX_EXAMPLES, Overlap};
use super::{Import, MAX_NAMED};
use std::collections::{BTreeSet, HashSet};
use tercet::terminal::grouped;
use tercet_cli_kit::exit::{Failure, REFUSED};

const BY_HAND: &str = "leave those rows out of the file, and import any difference with --count-again";
pub(super) const BY_CORRECTION: &str =
    "take back any repeated usage by events with negative quantities, and then pass --count-again";

/// Returns the numbers of the rows that are not sent.
pub fn left_out(command: &Import, overlap: &Overlap) -> Result<HashSet<u64>, Failure> {
    let Overlap { certain, likely, moved, changed, restated, missing, doubled, on_erased_days: lines, .. } = overlap;
    if !lines.is_empty() && !command.count_again {
        let examples = examples(lines, "its customer has erased usage on that day");
        let advice = format!("pass --count-again if they are other usage; otherwise {BY_HAND}");
        return Err(refusal(lines.len(), "may overlap erased usage, which cannot be replaced", &examples, &advice));
    }
    if let lines @ [_, ..] = &overlap.undecided[..] {
        let examples = examples(lines, "an earlier row has its quantities, and the same time in UTC");
        let advice = "check this file's --zone; if it is right, pass --skip-counted if they are that usage, \
                      or --count-again if that was another file with a wrong zone";
        return Err(refusal(lines.len(), "equal rows that were imported in another zone", &examples, advice));
    }
    if !missing.keys.is_empty() && !command.count_again {
        let what = "of earlier imports are missing from this version of their file, so usage may count twice";
        let mut advice = format!(
            "add {} to take back the earlier rows, or --count-again if these are other usage",
            replacing(&missing.flags)
        );
        if missing.flags.len() > 1 || !restated.keys.is_empty() {
            advice += "\nwith both, --count-again keeps the rows that the other flags do not take back";
        }
        if !overlap.kept.keys.is_empty() {
            advice += "\nthe flags may take back more in the file's period; check with --dry-run";
        }
        return Err(refusal(missing.keys.len(), what, &missing.examples, &advice));
    }
    if !overlap.merging.is_empty() && !command.was.drop_missing {
        let what = "would each replace several earlier rows that differ in another column";
        let advice = "add the other rows of that time to the file, or pass --drop-missing to take them all back";
        let examples = Vec::from_iter(overlap.merging.iter().take(MAX_EXAMPLES).cloned());
        return Err(refusal(overlap.merging.len(), what, &examples, advice));
    }
    let lasting = restated.count as usize - restated.reversals.len();
    if command.replace && lasting > 0 {
        let what = "of an earlier import cannot be taken back, because a meter counts events or groups by a quantity";
        return Err(refusal(lasting, what, &restated.examples, BY_HAND));
    }
    if !doubled.is_empty() && !command.count_again {
        let what = "repeat usage that was imported at the same time, and both are counted";
        let advice = format!(
            "--replace takes back the rows of another CSV file from the same source; otherwise {BY_CORRECTION}"
        );
        return Err(refusal(doubled.len(), what, &[&restated.examples[..], &overlap.examples].concat(), &advice));
    }
    let [moved, changed] = [moved, changed].map(|rows| if command.replace { &[] } else { &rows[..] });
    let undecided = changed.len() + if command.skip_counted { 0 } else { moved.len() };
    if undecided > 0 && !command.count_again {
        let (count, total) = (grouped(restated.count), &restated.total);
        let skip = if changed.is_empty() { "--skip-counted to keep them instead, " } else { "" };
        let advice = format!(
            "pass --replace to take back {count} of the earlier rows ({total}), {skip}or --count-again if these are other usage"
        );
        return Err(refusal(
            undecided,
            "overlap an earlier import, and would count twice",
            &restated.examples,
            &advice,
        ));
    }
    if command.skip_counted {
        return Ok(certain.iter().chain(likely).chain(moved).copied().collect());
    }
    let likely = likely.difference(&overlap.zeros).count();
    if likely > 0 && !command.count_again {
        let advice = "pass --skip-counted if they are that usage, or --count-again if they are other usage\n\
                      if they had the wrong --source, --replace --was source=WRONG moves them";
        return Err(refusal(likely, "look like counted usage, and would count twice", &overlap.examples, advice));
    }
    Ok(certain.clone())
}

/// The decisions of the flags that later imports must know.
pub(super) fn marks<'a>(history: &'a History<'_>, overlap: &Overlap) -> Vec<Mark<'a>> {
    let Overlap { missing, restated, sent, doubled, pairs, .. } = overlap;
    let decides = (history.command.replace || history.command.count_again) && !sent.is_empty();
    let equal = doubled.iter().filter_map(|row| pairs.get(row));
    let keys: HashSet<_> = sent.iter().chain(equal).chain(&restated.keys).chain(&missing.keys).collect();
    let rows = history.events.iter().filter(|it| decides && it.is_raced && keys.contains(&it.key));
    rows.map(|it| Mark::Settled(&it.entry.key)).collect()
}

/// Describes the earlier rows that stay counted beside the file's.
pub(super) fn warnings(command: &Import, overlap: &Overlap) -> Vec<String> {
    let (Overlap { restated, kept, .. }, mut warnings) = (overlap, Vec::new());
    if !kept.keys.is_empty() && (command.replace || !command.count_again) {
        let (count, flags) = (grouped(kept.keys.len() as u64), replacing(&kept.flags));
        warnings.push(format!(
            "the file lacks {count} of the earlier rows in its period. They stay counted, which is right for other usage, \
             and wrong if they were renamed or removed; {flags} takes them back"
        ));
    }
    if overlap.at_midnight > 0 && !command.count_again {
        warnings.push(format!(
            "{} of the earlier rows have an ID and the time 00:00 on the file's first day. If a release before 0.4.0 imported \
             them as dates, that day counts twice; to take them back, add a row of 0 at 00:00Z and pass --replace",
            grouped(overlap.at_midnight)
        ));
    }
    let skipped = if command.skip_counted { restated.keys.len() as u64 } else { 0 };
    if restated.count > skipped && !(command.replace || command.count_again) {
        let (count, total) = (grouped(restated.count), &restated.total);
        warnings.push(format!(
            "{count} of the earlier rows ({total}) overlap the file and are counted too; --replace takes them back"
        ));
    }
    warnings
}

/// `--replace`, with the first few flags that name the missing rows.
pub(super) fn replacing(flags: &BTreeSet<String>) -> String {
    let more = (flags.len() > MAX_NAMED).then_some("...");
    Vec::from_iter(["--replace"].into_iter().chain(flags.iter().take(MAX_NAMED).map(String::as_str)).chain(more))
        .join(" ")
}

fn examples(lines: &[u64], what: &str) -> Vec<String> {
    lines.iter().take(MAX_EXAMPLES).map(|line| format!("line {line}: {what}")).collect()
}

fn refusal(rows: usize, what: &str, examples: &[String], advice: &str) -> Failure {
    let (rows, examples) = (grouped(rows as u64), examples[..rows.min(examples.len())].join("\n  "));
    Failure::new(REFUSED, format!("{rows} of the rows {what}; nothing was imported\n  {examples}\n{advice}"))
}
