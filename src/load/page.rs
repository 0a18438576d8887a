//! Renders results as a self-contained HTML page, with tables, percentile curves and timelines for several runs side by
//! side.

use maud::{DOCTYPE, Markup, PreEscaped, html};

use crate::chart::{Chart, Series, decade, rounded};
use crate::report::{Comparison, Measurement, OperationStats, QUANTILES, Report, TimelinePoint, millis, unique};

const STYLE: &str = "body{font:15px/1.45 system-ui,sans-serif;margin:2em auto;max-width:1300px;padding:0 1em;color:#222}\
    h1{font-size:1.5em}h2{font-size:1.2em;margin-top:2em;border-top:1px solid #ccc;padding-top:1em}\
    table{border-collapse:collapse;margin:1em 0}td,th{padding:.2em .8em;text-align:right;border-bottom:1px solid #ddd}\
    td:first-child,th:first-child,td:nth-child(2),th:nth-child(2){text-align:left}\
    .charts{display:flex;flex-wrap:wrap;gap:1em}.doubt{background:#fff2cc;padding:.4em .8em}\
    dt{font-weight:600}dd{margin:0 0 .6em 0}code{background:#f4f4f4;padding:0 .2em}svg{max-width:100%;height:auto}";

/// Renders the page for one or more named runs.
pub fn page(runs: &[(&str, &Report)]) -> String {
    let all = Comparison(runs);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width";
                title { "ringkeeper bench" }
                style { (PreEscaped(STYLE)) }
            }
            body {
                h1 { "ringkeeper bench" }
                dl {
                    @for (name, run) in runs {
                        dt { (name) }
                        dd { code { (run.command) } br; (run.host) }
                    }
                }
                @for mix in all.mixes() { (section(mix, &all.of(mix))) }
            }
        }
    };
    page.into_string()
}

/// Renders the section for one mix.
fn section(mix: &str, seen: &[(&str, &Measurement)]) -> Markup {
    let operations = unique(seen.iter().flat_map(|(_, one)| one.operations.keys().map(String::as_str)));
    html! {
        h2 { (mix) }
        @for (name, one) in seen {
            @if let Some(doubt) = &one.generator.doubt { p.doubt { (name) ": " (doubt) } }
            @if let Some(trouble) = &one.trouble { pre { (name) ": " (trouble) } }
        }
        table {
            tr {
                th { } th { } th { "answers/s" } th { "refused" } th { "lost" }
                @for (quantile, _) in QUANTILES { th { (quantile) ", ms" } }
            }
            @for operation in &operations { @for (name, one) in seen {
                @if let Some(figures) = one.operations.get(*operation) { (row(operation, name, &one.pace, figures)) }
            } }
        }
        div.charts {
            @for operation in &operations { (PreEscaped(percentiles(operation, seen))) }
            (PreEscaped(timeline("answers per second", seen, |moment| moment.per_second)))
            (PreEscaped(timeline("p99 of each second, ms", seen, |moment| millis(moment.p99_ns))))
        }
    }
}

fn row(operation: &str, name: &str, pace: &str, figures: &OperationStats) -> Markup {
    html! {
        tr {
            td { (operation) } td title=(pace) { (name) }
            td { (format!("{:.0}", figures.per_second)) } td { (figures.refused) } td { (figures.lost) }
            @for (quantile, _) in QUANTILES {
                td { (format!("{:.3}", millis(figures.latency_ns.get(quantile).copied().unwrap_or_default()))) }
            }
        }
    }
}

/// Draws latency by percentile. Each additional nine on the x axis has the same width.
fn percentiles(operation: &str, seen: &[(&str, &Measurement)]) -> String {
    let line = |figures: &OperationStats| -> Vec<(f64, f64)> {
        let inner = figures.curve_ns.iter().filter(|(quantile, ns)| *quantile < 1.0 && *ns > 0);
        inner.map(|(quantile, ns)| (-(1.0 - quantile).log10(), millis(*ns).log10())).collect()
    };
    let lines = seen.iter().filter_map(|(name, one)| Some((*name, line(one.operations.get(operation)?))));
    let title = format!("{operation}: latency by percentile, ms");
    let nines = |nines: &f64| format!("{}%", rounded(&(100.0 - 100.0 / 10_f64.powf(*nines))));
    Chart { title: &title, lines: lines.collect(), from: None, x_label: &nines, y_label: &decade }.svg()
}

fn timeline(title: &str, seen: &[(&str, &Measurement)], value: fn(&TimelinePoint) -> f64) -> String {
    let line = |one: &Measurement| one.seconds.iter().map(|moment| (moment.until_s, value(moment))).collect();
    let lines: Vec<Series<'_>> = seen.iter().map(|(name, one)| (*name, line(one))).collect();
    let x_label = |second: &f64| format!("{} s", rounded(second));
    Chart { title, lines, from: Some(0.0), x_label: &x_label, y_label: &rounded }.svg()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::report;

    #[test]
    fn runs_share_a_section_and_text_is_escaped() {
        let (one, other) = (report(2_000), report(5_000));
        let page = page(&[("<one>", &one), ("other", &other)]);
        assert_eq!(page.matches("<h2>").count(), 1, "one mix: {page}");
        assert!(page.contains("<td>set</td><td title=\"0/s at fixed intervals\">&lt;one&gt;</td>"), "{page}");
        assert_eq!(page.matches("<svg").count(), 3, "{page}");
        assert!(!page.contains("<one>") && !page.contains("<CPU>"), "{page}");
        assert!(!page.contains("http://www.w3.org/1999/xlink") && !page.contains("src="), "the page is self-contained");
    }
}
