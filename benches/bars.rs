//! Draws latencies as bar charts, two panels in a row.
//!
//! The SVG is written directly, so that it has no background and is readable on light and dark pages. Every panel has
//! its own linear scale, which starts at zero.

use std::path::PathBuf;

use crate::report::Report;
use crate::server::Program;

/// The colours of the programs, in the order of [`BarChart::programs`].
pub const COLOURS: [&str; 3] = ["#2f81f7", "#c4701c", "#8b6cc9"];
const TEXT_COLOUR: &str = "#747c87";
/// Lengths in pixels.
const WIDTH: usize = 860;
const MARGIN: usize = 10;
const HEADER_HEIGHT: usize = 40;
const FOOTER_LINE_HEIGHT: usize = 20;
const PANEL_WIDTH: usize = 400;
const PANEL_HEIGHT: usize = 200;
const GROUP_GAP: usize = 12;
const BAR_GAP: usize = 2;
const BAR_HEIGHT_MAX: f64 = 120.0;
/// The distance from the top of a panel to the foot of its bars.
const AXIS_Y: f64 = 162.0;
/// An entry of the legend takes this much for its swatch and gap, and about this much for each character.
const LEGEND_ENTRY_WIDTH: usize = 36;
const CHARACTER_WIDTH: usize = 7;

/// A picture of several panels.
#[derive(Debug)]
pub struct BarChart<'c> {
    /// The heading.
    pub title: &'c str,
    /// Where the picture comes from. It is not drawn.
    pub description: &'c str,
    /// The names of at most three programs.
    pub programs: Vec<&'c str>,
    /// The panels, row by row.
    pub panels: Vec<Panel>,
    /// The lines below the panels.
    pub footer: &'c [&'c str],
}

/// Bars with a common scale.
#[derive(Debug)]
pub struct Panel {
    /// The heading, with the unit.
    pub title: String,
    /// The groups, from left to right.
    pub groups: Vec<Group>,
}

/// The bars of one measurement.
#[derive(Debug)]
pub struct Group {
    /// The text below the bars.
    pub label: String,
    /// The latency of each program.
    pub latencies_ms: Vec<f64>,
}

/// Returns those of Ringkeeper, ZooKeeper 3.9.5 and etcd that `report` has, and their names, unless it has none.
pub fn compared_programs(report: &Report) -> Option<(Vec<Program>, Vec<&'static str>)> {
    let mut programs = vec![
        (Program::Ringkeeper(PathBuf::new()), "Ringkeeper"),
        (Program::ZooKeeper395, "ZooKeeper 3.9.5"),
        (Program::Etcd, "etcd 3.4"),
    ];
    programs.retain(|(program, _)| report.has(program));
    (!programs.is_empty()).then(|| programs.into_iter().unzip())
}

impl BarChart<'_> {
    /// Returns the picture.
    pub fn svg(&self) -> String {
        let Self { title, description, .. } = self;
        let footer_y = HEADER_HEIGHT + self.panels.len().div_ceil(2) * PANEL_HEIGHT;
        let height = footer_y + self.footer.len() * FOOTER_LINE_HEIGHT;
        let mut svg = format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"
 role="img" font-family="Helvetica, Arial, sans-serif" font-size="14" fill="{TEXT_COLOUR}">
<title>{title}</title>
<desc>{description}</desc>
<text x="{MARGIN}" y="22" font-size="17" font-weight="bold">{title}</text>
"#
        );
        svg += &self.legend();
        for (index, panel) in self.panels.iter().enumerate() {
            let x = MARGIN + index % 2 * (WIDTH / 2 + MARGIN);
            let y = HEADER_HEIGHT + index / 2 * PANEL_HEIGHT;
            svg += &format!("<g transform=\"translate({x} {y})\">\n{}</g>\n", panel.svg());
        }
        for (index, line) in self.footer.iter().enumerate() {
            let y = footer_y + index * FOOTER_LINE_HEIGHT + 12;
            svg += &format!("<text x=\"{MARGIN}\" y=\"{y}\" font-size=\"13\">{line}</text>\n");
        }
        svg + "</svg>\n"
    }

    /// Draws the programs' names and colours in the upper right corner.
    fn legend(&self) -> String {
        let width = |name: &&str| LEGEND_ENTRY_WIDTH + name.len() * CHARACTER_WIDTH;
        let mut x = WIDTH - self.programs.iter().map(width).sum::<usize>();
        let mut svg = String::new();
        for (name, colour) in self.programs.iter().zip(COLOURS) {
            svg += &format!(r#"<rect x="{x}" y="10" width="14" height="14" fill="{colour}"/>"#);
            svg += &format!("<text x=\"{}\" y=\"22\">{name}</text>\n", x + 20);
            x += width(name);
        }
        svg
    }
}

impl Panel {
    fn svg(&self) -> String {
        let latencies_ms = self.groups.iter().flat_map(|group| &group.latencies_ms);
        let highest_ms = latencies_ms.copied().fold(0.0, f64::max);
        let group_width = PANEL_WIDTH / self.groups.len();
        let mut svg = format!("<text y=\"16\" font-weight=\"bold\">{}</text>\n", self.title);
        for (index, Group { label, latencies_ms }) in self.groups.iter().enumerate() {
            let left = index * group_width;
            let step = (group_width - GROUP_GAP) / latencies_ms.len();
            for (program, &ms) in latencies_ms.iter().enumerate() {
                let x = left + (GROUP_GAP + BAR_GAP) / 2 + program * step;
                let height = ms / highest_ms * BAR_HEIGHT_MAX;
                svg += &bar(x, step - BAR_GAP, height, ms, COLOURS[program]);
            }
            let middle = left + group_width / 2;
            let y = AXIS_Y + 19.0;
            svg += &format!("<text x=\"{middle}\" y=\"{y}\" text-anchor=\"middle\" font-size=\"13\">{label}</text>\n");
        }
        let y = AXIS_Y + 0.5;
        svg + &format!("<path d=\"M0 {y}h{PANEL_WIDTH}\" stroke=\"{TEXT_COLOUR}\"/>\n")
    }
}

/// Draws a bar with its latency above it.
fn bar(x: usize, width: usize, height: f64, ms: f64, colour: &str) -> String {
    let top = AXIS_Y - height;
    let label_x = x + width / 2;
    let label_y = AXIS_Y - height - 5.0;
    // Three digits fit above a bar.
    let decimals = match ms {
        ..9.995 => 2,
        9.995..99.95 => 1,
        _ => 0,
    };
    format!(
        r#"<rect x="{x}" y="{top:.1}" width="{width}" height="{height:.1}" fill="{colour}"/>
<text x="{label_x}" y="{label_y:.1}" text-anchor="middle" font-size="12" fill="{colour}">{ms:.decimals$}</text>
"#
    )
}
