//! Generates `docs/commands.md`.

use std::path::Path;

use clap::{Arg, Command, CommandFactory};
use portcullis_base::text::wrap_markdown;
use portcullis_settings::flags::has_flag;

use super::Cli;

const INTRODUCTION: &str = "# Commands

<!-- Generated from the definitions in crates/cli/src by `cargo xtask generate pages`. -->

`portcullis COMMAND --help` shows the same information in a terminal. Unless noted otherwise, commands exit with 0 on success, 1 on an error and 2 on a usage error. Control characters in names, files and responses are printed as escapes, such as `\\u{1b}`.

On a terminal, tables fit its width: less essential columns are left out first, then long values are wrapped. Use `-o wide` to see everything. Piped output and JSON are never fitted.

| command | purpose |
|---|---|
";

/// Returns the visible commands below `command`, depth first, with their full names.
fn commands<'a>(command: &'a Command, name: &str) -> Vec<(String, &'a Command)> {
    let visible = command
        .get_subcommands()
        .filter(|child| !child.is_hide_set() && child.get_name() != "help");
    let with_children = |child: &'a Command| {
        let name = format!("{name} {}", child.get_name()).trim().to_owned();
        let children = commands(child, &name);
        [(name, child)].into_iter().chain(children)
    };
    visible.flat_map(with_children).collect()
}

fn markdown() -> String {
    let mut root = Cli::command();
    root.build();
    let all = commands(&root, "");
    let mut page = INTRODUCTION.to_owned();
    for (name, command) in &all {
        let purpose = cell(command.get_about());
        page += &format!(
            "| [`{name}`](#{}) | {} |\n",
            name.replace(' ', "-"),
            purpose.trim_end_matches('.')
        );
    }
    for (name, command) in &all {
        page += &section(name, command);
    }
    page
}

/// Returns the Markdown for one command: its purpose, usage and examples, and a table of its
/// arguments.
fn section(name: &str, command: &Command) -> String {
    let is_nested = name.contains(' ');
    let about = command
        .get_long_about()
        .or(command.get_about())
        .map(ToString::to_string)
        .unwrap_or_default();
    let about: Vec<_> = about
        .split("\n\n")
        .map(|paragraph| format!("{}.", paragraph.trim_end_matches('.')))
        .collect();

    let usage = command
        .clone()
        .render_usage()
        .to_string()
        .replace("Usage:", "");
    let examples = command
        .get_after_help()
        .map(|text| format!("\n{text}").replace("Examples:\n", ""))
        .unwrap_or_default();
    let usage: Vec<_> = usage
        .lines()
        .chain(examples.lines())
        .map(str::trim)
        .collect();
    let mut text = format!(
        "\n{} {name}\n\n{}\n```text\n{}\n```\n",
        if is_nested { "###" } else { "##" },
        wrap_markdown(&about.join("\n\n")),
        usage.join("\n")
    );

    // Hidden flags are not part of the documented interface, and every command has `--help`. Global
    // flags are listed only under the parent command.
    let is_listed = |arg: &&Arg| {
        !(arg.is_hide_set()
            || ["help", "version"].contains(&arg.get_id().as_str())
            || is_nested && arg.is_global_set())
    };
    let rows: String = command
        .get_arguments()
        .filter(is_listed)
        .map(|arg| row(name, arg))
        .collect();
    if !rows.is_empty() {
        text += &format!("\n| argument | meaning |\n|---|---|\n{rows}");
    }
    text
}

/// Returns the table row for one argument. A flag that is a setting only links to the setting.
fn row(command: &str, arg: &Arg) -> String {
    let takes_value = arg.get_action().takes_values();
    let value = match arg.get_value_names() {
        Some([first, ..]) if takes_value => first.to_string(),
        _ => String::new(),
    };
    let short = arg
        .get_short()
        .map(|short| format!("-{short}, "))
        .unwrap_or_default();
    let name = match arg.get_long() {
        None => value,
        // The value of a flag that requires `=` is optional.
        Some(long) if arg.is_require_equals_set() => format!("--{long}[={value}]"),
        Some(long) => format!("{short}--{long} {value}").trim_end().to_owned(),
    };

    // A flag of `serve` that `has_flag` knows is a setting, which `settings.md` describes. Other
    // commands can use the same name for something else.
    if let Some(key) = arg
        .get_long()
        .filter(|long| command == "serve" && has_flag(long))
    {
        return format!("| `{name}` | The [`{key}`](settings.md#{key}) setting. |\n");
    }

    let mut meaning = cell(arg.get_long_help().or(arg.get_help()))
        .trim_end_matches('.')
        .to_owned()
        + ".";
    let mut add = |label: &str, words: Vec<String>| {
        if !words.is_empty() {
            meaning += &format!(" {label}: `{}`.", words.join("`, `"));
        }
    };

    // A flag that requires `=` is a boolean switch, which has no values worth listing.
    if takes_value && !arg.is_require_equals_set() {
        let choices = arg.get_possible_values();
        let visible = choices.iter().filter(|choice| !choice.is_hide_set());
        add(
            "Values",
            visible.map(|choice| choice.get_name().to_owned()).collect(),
        );
    }

    // clap also gives a flag without a value a default, such as `false`, which would tell the
    // reader nothing.
    if takes_value {
        let defaults = arg.get_default_values().iter();
        add(
            "Default",
            defaults.map(|value| value.display().to_string()).collect(),
        );
    }
    if let Some(variable) = arg.get_env() {
        add("Variable", vec![variable.display().to_string()]);
    }
    format!("| `{name}` | {meaning} |\n")
}

fn cell(text: Option<&impl ToString>) -> String {
    let text = text.map(ToString::to_string).unwrap_or_default();
    let text = text
        .replace(" [default: ", ". Default: ")
        .replace(" [env: ", ". Variable: ");
    let text = if text.contains('[') {
        &text
    } else {
        text.trim_end_matches(']')
    };
    text.split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .replace('|', "\\|")
        .replace('<', "&lt;")
}

#[test]
fn documentation_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/commands.md");
    let page = markdown();
    let (head, rest) = page.split_at(page.find("| command |").unwrap());
    let expected = wrap_markdown(head) + rest;
    if std::env::var_os("PORTCULLIS_UPDATE_DOCS").is_some() {
        std::fs::write(&path, &expected).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == expected,
        "docs/commands.md is stale: run cargo xtask generate pages"
    );
}

#[test]
fn every_command_and_argument_is_described() {
    let root = Cli::command();
    for (name, command) in commands(&root, "") {
        assert!(command.get_about().is_some(), "{name}");
        for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
            assert!(arg.get_help().is_some(), "{name} {}", arg.get_id());
        }
    }
}
