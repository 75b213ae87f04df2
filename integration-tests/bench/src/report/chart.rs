//! The SVG chart of messages per second with a remote database: one panel for each broker, on a common scale.
//!
//! It takes plain and 16 lanes from the cell `remote`, and `consume` from `ordered`.

use std::fmt::Write as _;

use super::data::Data;
use crate::target::Product;

const TITLE: &str = "Messages per second with the database 2 ms away";

/// A bar's label and colour, and where its rate is recorded.
struct Bar {
    label: &'static str,
    colour: &'static str,
    cell: &'static str,
    is_baseline: bool,
}

const GREY: &str = "#8c959f";
const BLUE: &str = "#0969da";

const BARS: [Bar; 3] = [
    Bar { label: "plain, 16 connections", colour: GREY, cell: "remote", is_baseline: true },
    Bar { label: "16 lanes", colour: BLUE, cell: "remote", is_baseline: false },
    Bar { label: "consume with max_batch", colour: BLUE, cell: "ordered", is_baseline: false },
];

const HEADER: u32 = 44;
const PANEL_WIDTH: u32 = 430;
const PANEL_HEIGHT: u32 = 104;
const LINE_HEIGHT: u32 = 22;
/// The left edge of the bars within a panel.
const AXIS: u32 = 180;
const LONGEST_BAR: f64 = 190.0;

impl Bar {
    fn rate(&self, data: &Data, broker: Product) -> Option<f64> {
        let record = data.get(self.cell, broker)?;
        Some(if self.is_baseline { record.baseline } else { record.aftercommit })
    }
}

pub(super) fn render(data: &Data) -> String {
    let rates = Product::ALL.into_iter().flat_map(|broker| BARS.map(|bar| bar.rate(data, broker)));
    let scale = LONGEST_BAR / rates.flatten().fold(1.0, f64::max);
    let (width, height) = (2 * PANEL_WIDTH, HEADER + 2 * PANEL_HEIGHT);
    // The opaque background keeps the text readable on a dark page.
    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" role="img" font-family="sans-serif" font-size="13" fill="#1f2328">
<title>{TITLE}</title>
<rect width="{width}" height="{height}" rx="6" fill="#ffffff"/>
<text x="16" y="28" font-size="16" font-weight="bold">{TITLE}</text>
"##
    );
    for (index, broker) in (0..).zip(Product::ALL) {
        let (x, y) = (index % 2 * PANEL_WIDTH, HEADER + index / 2 * PANEL_HEIGHT);
        let _ = writeln!(svg, "<g transform=\"translate({x} {y})\">\n{}</g>", panel(data, broker, scale));
    }
    svg + "</svg>\n"
}

fn panel(data: &Data, broker: Product, scale: f64) -> String {
    let mut svg = format!("<text x=\"{AXIS}\" y=\"16\" font-weight=\"bold\">{}</text>\n", broker.title());
    for (line, bar) in (1..).zip(&BARS) {
        let (Bar { label, colour, .. }, rate) = (bar, bar.rate(data, broker));
        let (top, length) = (line * LINE_HEIGHT + 4, rate.unwrap_or_default() * scale);
        let value = rate.map_or_else(|| "–".to_owned(), |rate| format!("{rate:.0}"));
        let (y, label_x, value_x) = (top + 12, AXIS - 8, f64::from(AXIS + 6) + length);
        let _ = writeln!(
            svg,
            r#"<text x="{label_x}" y="{y}" text-anchor="end">{label}</text><rect x="{AXIS}" y="{top}" width="{length:.1}" height="15" fill="{colour}"/><text x="{value_x:.1}" y="{y}">{value}</text>"#
        );
    }
    svg
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_share_one_scale() {
        let svg =
            render(&Data::of(&[("remote", Product::Kafka, 500.0), ("ordered", Product::Pulsar, 2000.0)]));
        for width in ["47.5", "95.0", "190.0"] {
            assert_eq!(svg.matches(&format!("width=\"{width}\"")).count(), 1, "{width}: {svg}");
        }
        assert_eq!(svg.matches(">–<").count(), 4 * BARS.len() - 3);
    }
}
