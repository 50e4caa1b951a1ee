//! Aligns rows of text in columns.

use std::ops::RangeInclusive;

/// A column is as wide as its widest cell, within limits. A wider cell moves the rest of its row.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    is_right: bool,
    width_min: usize,
    width_max: usize,
}

impl Column {
    pub const LEFT: Self = Self { is_right: false, width_min: 0, width_max: usize::MAX };
    pub const RIGHT: Self = Self { is_right: true, ..Self::LEFT };

    pub const fn within(self, widths: RangeInclusive<usize>) -> Self {
        Self { width_min: *widths.start(), width_max: *widths.end(), ..self }
    }
}

/// Returns a line for each row, with `gap` between its cells. Each row must have a cell for each column.
pub fn lines(columns: &[Column], rows: &[impl AsRef<[String]>], gap: &str) -> Vec<String> {
    let mut lines = vec![Vec::new(); rows.len()];
    for (at, column) in columns.iter().enumerate() {
        let cells = rows.iter().map(|row| &row.as_ref()[at]);
        let widest = cells.clone().map(|cell| cell.chars().count()).max().unwrap_or(0);
        let width = widest.clamp(column.width_min, column.width_max);
        for (line, cell) in lines.iter_mut().zip(cells) {
            let padding = " ".repeat(width.saturating_sub(cell.chars().count()));
            line.push(if column.is_right { padding + cell } else { cell.clone() + &padding });
        }
    }
    lines.iter().map(|cells| cells.join(gap).trim_end().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_aligned_within_the_limits() {
        let columns = [Column::RIGHT.within(3..=9), Column::LEFT.within(0..=2), Column::LEFT];
        let rows = [["1", "é", "x"], ["20", "long", "yz"]].map(|row| row.map(str::to_owned));
        assert_eq!(lines(&columns, &rows, "|"), ["  1|é |x", " 20|long|yz"]);
    }
}
