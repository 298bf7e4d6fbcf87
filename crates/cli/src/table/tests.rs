use proptest::prelude::*;

use super::*;

fn layout(width: Width) -> TableLayout {
    TableLayout {
        colors: Colors::Off,
        width,
    }
}

fn on_terminal<const COLUMNS: usize>(table: &TextTable<COLUMNS>, width: u16) -> String {
    table.render(layout(Width::Terminal(width))).to_string()
}

fn table() -> TextTable<3> {
    let mut table = TextTable::new(["NAME", "STATE", "NOTE"].map(Column::essential));
    table.add(["a".into(), Cell::new("good", Tone::Good), "x".into()]);
    table.add(["longer".into(), "".into(), "y\x1b[2J\n".into()]);
    table
}

/// Returns a table that is 60 columns wide when nothing is wrapped.
fn sites() -> TextTable<4> {
    let mut table = TextTable::new([
        Column::essential("HOST"),
        Column::optional("SERIAL"),
        Column::useful("ISSUER").not_piped(),
        Column::essential("BACKEND").wrapped(),
    ]);
    table.add(
        [
            "shop.eu.example.com",
            "123456",
            "Example CA",
            "default/storefront1",
        ]
        .map(Cell::from),
    );
    table
}

#[test]
fn columns_are_aligned_without_trailing_spaces() {
    assert_eq!(
        &*table().render(TableLayout::PIPED),
        "NAME    STATE  NOTE\n\
         a       good   x\n\
         longer         y\\u{1b}[2J\\n\n"
    );
}

#[test]
fn colors_do_not_affect_the_width() {
    let with_colors = TableLayout {
        colors: Colors::On,
        width: Width::Terminal(80),
    };
    let colored = table().render(with_colors).to_string();
    assert!(colored.contains("\x1b[2mNAME\x1b[0m    "), "{colored:?}");
    assert!(colored.contains("mgood\x1b["), "{colored:?}");
    let mut parts = colored.split('\x1b');
    let mut plain = parts.next().unwrap().to_owned();
    plain.extend(parts.map(|part| part.split_once('m').unwrap().1));
    assert_eq!(plain, *table().render(TableLayout::PIPED));
}

#[test]
fn a_table_that_fits_is_complete_and_has_no_note() {
    let wide = sites().render(layout(Width::Wide)).to_string();
    assert!(wide.contains("Example CA"), "{wide}");
    assert_eq!(on_terminal(&sites(), 60), wide);
}

#[test]
fn piped_output_keeps_its_columns() {
    assert_eq!(
        &*sites().render(TableLayout::PIPED),
        "HOST                 SERIAL  BACKEND\n\
         shop.eu.example.com  123456  default/storefront1\n"
    );
}

#[test]
fn the_least_essential_column_is_left_out_first() {
    assert_eq!(
        on_terminal(&sites(), 59),
        "HOST                 ISSUER      BACKEND\n\
         shop.eu.example.com  Example CA  default/storefront1\n\
         Use -o wide to see 1 more column.\n"
    );
}

#[test]
fn columns_are_hidden_before_text_wraps_and_names_wrap_last() {
    let rows = |width| {
        let text = on_terminal(&sites(), width);
        let rows = text
            .lines()
            .skip(1)
            .filter(|line| !line.contains("-o wide"));
        rows.map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(rows(40), ["shop.eu.example.com  default/storefront1"]);
    assert_eq!(
        rows(31),
        [
            "shop.eu.example.com  default/st",
            "                     orefront1"
        ]
    );
    assert_eq!(
        rows(26),
        ["shop.eu.exam  default/stor", "ple.com       efront1"]
    );
}

#[test]
fn a_huge_cell_is_piped_whole_and_shifts_only_its_own_row() {
    let huge = "x".repeat(70_000);
    let mut table = TextTable::new(["PATH", "N"].map(Column::essential));
    table.add([&*huge, "1"].map(Cell::from));
    table.add(["/\0", "2"].map(Cell::from));
    assert_eq!(
        *table.render(TableLayout::PIPED),
        format!("PATH    N\n{huge}       1\n/\\u{{0}}  2\n")
    );
}

#[test]
fn an_empty_column_is_left_out_without_a_note() {
    let mut table = TextTable::new(["HOST", "CAUSE"].map(Column::essential));
    table.add(["a.example", ""].map(Cell::from));
    assert_eq!(on_terminal(&table, 12), "HOST\na.example\n");
}

#[test]
fn sentences_wrap_and_code_stays_on_one_line() {
    let mut table = TextTable::new([
        Column::essential("STATE"),
        Column::essential("PROBLEM").wrapped(),
    ]);
    table.add(["fails", "The Service has no ready endpoints."].map(Cell::from));
    table.add(["".into(), Cell::code("kubectl describe service web")]);
    assert_eq!(
        on_terminal(&table, 25).lines().collect::<Vec<_>>(),
        [
            "STATE  PROBLEM",
            "fails  The Service has no",
            "       ready endpoints.",
            "       kubectl describe service web",
        ]
    );
}

#[test]
fn wide_characters_take_two_columns() {
    let mut table = TextTable::new([Column::essential("NAME"), Column::essential("N")]);
    table.add(["日本語の証明書", "1"].map(Cell::from));
    assert_eq!(
        on_terminal(&table, 80),
        "NAME            N\n日本語の証明書  1\n"
    );
    assert!(on_terminal(&table, 13).contains("\n日本語の証  1\n明書\n"));
}

proptest! {
    #[test]
    fn no_width_panics_and_all_but_the_narrowest_fit(
        cells in proptest::array::uniform4("[ab 日é\u{301}\u{1b}🦀]{0,60}"),
        width in 0..120_u16,
    ) {
        let mut table = TextTable::new([
            Column::essential("NAME"),
            Column::useful("EXTRA"),
            Column::essential("VALUE").wrapped(),
            Column::essential("TEXT").wrapped(),
        ]);
        table.add(cells.map(Cell::from));

        // The note about hidden columns is never wrapped.
        let limit = usize::from(width.max(34));
        let text = on_terminal(&table, width);
        prop_assert!(text.lines().all(|line| line.width() <= limit), "{}", text);
    }

    #[test]
    fn wrapping_loses_only_spaces(text in "[ab 日\u{301}]{0,60}", width in 0..30_u16) {
        let mut table = TextTable::new([Column::essential("").wrapped()]);
        table.add([Cell::from(&text)]);
        let wrapped = on_terminal(&table, width);
        prop_assert_eq!(wrapped.replace([' ', '\n'], ""), text.replace(' ', ""));
    }
}
