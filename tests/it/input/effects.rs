//! Checks that each diagnostic describes the effect on clients correctly, and that its fix works.
//!
//! Each row in `effects/tables` makes one mistake and sends one request. [`table`] describes the
//! fields, and [`stated_effects`] has the rule for each effect. Only [`wording`] reads messages.

mod client;
mod files;
mod fixtures;
mod repairs;
mod site;
mod stated_effects;
mod table;
mod templates;
mod wording;

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use portcullis_testing::TEST_TIMEOUT;

use client::Answer;
use fixtures::Fixtures;
use site::Site;
use stated_effects::{Evidence, is_folder_refused};
use table::{Effect, Row, Table, read_file, read_yaml};

#[test]
fn stated_effects_are_true_and_repairs_end_them() {
    let fixtures = Fixtures::start();
    let run_table = |table: Table| {
        let is_alone = |row: &&Row| row.alone || row.refuses_folder();
        let (alone, together): (Vec<_>, Vec<_>) = table.rows.iter().partition(is_alone);
        let batches = alone.chunks(1).chain([&together[..]]);
        batches
            .filter(|rows| !rows.is_empty())
            .flat_map(|rows| run(&fixtures, &table.settings, rows))
            .collect::<Vec<_>>()
    };

    let mut failures = Vec::new();
    thread::scope(|scope| {
        let tables = Table::all().into_iter();
        let runs: Vec<_> = tables
            .map(|table| scope.spawn(move || run_table(table)))
            .collect();
        for run in runs {
            failures.extend(
                run.join()
                    .unwrap_or_else(|_| vec!["a table panicked".into()]),
            );
        }
    });
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// Takes all rows through each stage together, and returns their failures.
fn run(fixtures: &Fixtures, settings: &str, rows: &[&Row]) -> Vec<String> {
    let without = answers_without_the_mistake(fixtures, settings, rows);
    let mut site = Site::start(fixtures, settings, rows, Row::first_state);

    let mut before = BTreeMap::new();
    for row in rows.iter().filter(|row| row.before.is_some()) {
        before.insert(&row.name, site.ask(row));
        site.write(row, &row.state(&row.mistake));
    }
    let mut failures = wait_for_all(&site, rows, |row, all| {
        row.stated(all)?;
        if is_folder_refused(all) != row.refuses_folder() {
            return Err("the folder must be refused if, and only if, the row says so".into());
        }
        Ok(())
    });

    let diagnostics = site.diagnostics();
    let problems = site.gateway.api("problems");
    let mut repairs = BTreeMap::new();
    for row in rows {
        let Ok(stated) = row.stated(&diagnostics) else {
            continue;
        };
        let evidence = Evidence {
            now: site.ask(row),
            before: before.get(&row.name),
            without: without.get(&row.name),
        };
        if let Err(error) = stated_effects::check(row, &diagnostics, &problems, &evidence) {
            failures.push(row.failure(&format!("{error}; {evidence:?}"), &diagnostics));
        }
        match repairs::plan(row, stated) {
            Ok(state) => _ = repairs.insert(&row.name, (*row, stated, state)),
            Err(error) => failures.push(row.failure(&error, &diagnostics)),
        }
    }

    for (row, _, state) in repairs.values() {
        site.write(row, state);
    }
    let repaired: Vec<_> = repairs.values().map(|(row, ..)| *row).collect();
    failures.extend(wait_for_all(&site, &repaired, |row, all| {
        if row.stated(all).is_ok() || is_folder_refused(all) {
            return Err("the repair does not end the diagnostic".into());
        }
        let (_, stated, _) = &repairs[&row.name];
        repairs::check(row, stated, &site.ask(row))
    }));
    failures
}

/// Returns the responses from another gateway, which has never seen the ignored field, rule or
/// object.
fn answers_without_the_mistake(
    fixtures: &Fixtures,
    settings: &str,
    rows: &[&Row],
) -> BTreeMap<String, Answer> {
    let mut rows = rows.to_vec();
    rows.retain(|row| row.says.effect == Some(Effect::Ignored));
    if rows.is_empty() {
        return BTreeMap::new();
    }

    let control = Site::start(fixtures, settings, &rows, |row| row.state(&row.without));
    rows.iter()
        .map(|row| (row.name.clone(), control.ask(row)))
        .collect()
}

/// Like `eventually` for each row, but with one deadline, and without stopping at a failure.
fn wait_for_all(
    site: &Site<'_>,
    rows: &[&Row],
    check: impl Fn(&Row, &[stated_effects::Diagnostic]) -> Result<(), String>,
) -> Vec<String> {
    let deadline = Instant::now() + TEST_TIMEOUT;
    let mut pending = rows.to_vec();
    loop {
        let is_last = Instant::now() > deadline;
        let diagnostics = site.diagnostics();
        let mut failures = Vec::new();
        for row in std::mem::take(&mut pending) {
            if let Err(error) = check(row, &diagnostics) {
                failures.push(row.failure(&error, &diagnostics));
                pending.push(row);
            }
        }

        if failures.is_empty() || is_last {
            return failures;
        }
        thread::sleep(Duration::from_millis(100));
    }
}

/// The page is generated from the catalog of all reasons.
#[test]
fn each_reason_has_a_row_or_an_exemption() {
    let page = read_file("docs/diagnostics.md");
    let mut remaining: BTreeSet<_> = page
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next())
        .collect();

    let rows = Table::all().into_iter().flat_map(|table| table.rows);
    let tested: BTreeSet<_> = rows.map(|row| row.says.reason).collect();
    let exempt: BTreeMap<String, Vec<String>> = read_yaml("exempt.yaml");
    let mut surplus = Vec::new();
    for reason in tested.iter().chain(exempt.values().flatten()) {
        if !remaining.remove(reason.as_str()) {
            surplus.push(reason);
        }
    }

    assert!(surplus.is_empty(), "unknown or listed twice: {surplus:?}");
    assert!(
        remaining.is_empty(),
        "add rows to tests/it/input/effects/tables for {remaining:?}"
    );
}
