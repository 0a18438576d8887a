//! Formats the tables that commands print.

use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, Table};

use crate::show::one_line;

/// Formats a borderless table. All columns but the first are right-aligned. Control characters are escaped, so that
/// each row is one line.
pub fn table(head: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(head);
    for row in rows {
        table.add_row(row.iter().map(|cell| one_line(cell).into_owned()));
    }
    for (index, column) in table.column_iter_mut().enumerate() {
        let alignment = if index == 0 {
            CellAlignment::Left
        } else {
            CellAlignment::Right
        };
        let left_padding = 0;
        let right_padding = 2;
        column
            .set_padding((left_padding, right_padding))
            .set_cell_alignment(alignment);
    }
    table.trim_fmt()
}
