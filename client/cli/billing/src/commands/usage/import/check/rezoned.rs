//! Another `--zone` can give a row the time, the values and therefore the ID of a different row, such as the first of the next file.
//! This file tells the two apart by their recorded times, so that both count. Where those do not decide, a flag must.

use super::super::ids::hash;
use super::super::reversal::Reversed;
use super::entry::{Entry, MINUTE, has_source};
use super::history::History;
use std::collections::{HashMap, HashSet};
use tercet_cli_kit::exit::Failure;

#[derive(Default)]
pub(super) struct Rezoned {
    /// An earlier import read the file's times in another zone, so only the written times are comparable.
    pub is_reread: bool,
    /// The lines that equal an earlier row with another written time, and may or may not be that row.
    pub undecided: Vec<u64>,
}

/// Also reserves in `reversed` the keys that belong to other rows than the file's.
pub(super) fn compare(history: &History<'_>, reversed: &mut Reversed) -> Result<Rezoned, Failure> {
    let History { command, meters, survey, .. } = history;
    // Reversed rows are included, so that an interrupted import can continue.
    let earlier = history.events.iter().filter(|it| !it.entry.has_id && survey.has_slot(&it.entry));
    let earlier = Vec::from_iter(earlier.filter(|it| has_source(command, &it.content)).map(|it| it.read(meters)));
    if earlier.iter().all(|it| it.written.is_none()) {
        return Ok(Rezoned::default());
    }
    let series =
        |it: &Entry| if command.was.values.is_empty() { hash(&(it.kind, &it.dimensions[1..])) } else { it.kind };
    let place = |it: &Entry| (series(it), it.time, it.local());
    let values = |it: &Entry, time: u128| hash(&(series(it), time, &it.quantities));
    let counted = || earlier.iter().filter(|it| !history.reversed.has(&it.key));
    let zoned = || counted().filter(|it| it.written.is_some());
    let unmoved: HashSet<_> = zoned().map(place).collect();
    let in_utc: HashMap<_, _> = zoned().map(|it| (values(it, it.time), it)).collect();
    let mut as_written = HashMap::<_, HashMap<_, _>>::new();
    for it in earlier.iter().filter(|it| it.written.is_some()) {
        as_written
            .entry((series(it), it.local()))
            .or_default()
            .entry(it.time)
            .or_insert_with(HashSet::new)
            .insert(values(it, 0));
    }
    let (mut places, mut settled, mut repeated) = (HashSet::new(), HashSet::new(), HashSet::new());
    let (mut moved_from, mut equal, mut has_unequal) = (HashSet::new(), Vec::new(), false);
    let (mut is_unchanged, mut is_repeated) = (true, true);
    history.file.each_row(&Reversed::default(), |_, line, content, row| {
        let Some(row) = row.written.map(|_| row.read(content, meters)) else { return };
        places.insert(place(&row));
        if unmoved.contains(&place(&row)) {
            return settled.extend([values(&row, row.time)]);
        }
        let twin = in_utc.get(&values(&row, row.time));
        has_unequal |= twin.is_none();
        repeated.extend(twin.map(|it| place(it)));
        equal.extend(twin.filter(|_| !row.is_zero()).map(|it| (line, row.time, it.local().abs_diff(row.local()))));
        let before = as_written.get(&(series(&row), row.local())).into_iter().flatten().filter(|it| *it.0 != row.time);
        if before.clone().next().is_some() {
            is_repeated &= twin.is_some();
            is_unchanged &= before.clone().any(|(_, all)| all.contains(&values(&row, 0)));
            moved_from.extend(before.map(|(time, _)| (series(&row), *time, row.local())));
        }
    })?;
    // A file that was saved with the times of another zone shares written times too, but its rows repeat the counted ones in UTC.
    let is_reread = !moved_from.is_empty() && (is_unchanged || !is_repeated && !moved_from.is_subset(&repeated));
    // A wrong zone makes two adjacent files overlap by less than its error.
    let times = || equal.iter().map(|(_, time, _)| *time);
    let span = times().max().unwrap_or(0) - times().min().unwrap_or(0);
    let may_be_adjacent = equal.iter().all(|(_, time, error)| span < *error && time.is_multiple_of(MINUTE));
    let is_open = !equal.is_empty() && may_be_adjacent && (has_unequal || span == 0) && !command.skip_counted;
    let is_reread = is_reread || is_open && command.count_again;
    // If the file's own row is counted beside an equal one, an earlier import has already told the two apart.
    let is_other = |it: &&Entry| is_reread && it.written.is_some() || settled.contains(&values(it, it.time));
    let others = Vec::from_iter(counted().filter(|it| !places.contains(&place(it))).filter(is_other));
    others.iter().for_each(|it| reversed.reserve(&it.key));

    let undecided = equal.iter().filter(|_| is_open && !is_reread).map(|(line, ..)| *line).collect();
    Ok(Rezoned { is_reread: is_reread || !others.is_empty(), undecided })
}
