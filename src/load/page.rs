//! Renders results as a self-contained HTML page, with tables, percentile curves and timelines for several runs side by
//! side.

use maud::{DOCTYPE, Markup, PreEscaped, html};

use crate::chart::{Chart, Mark, Scale, Series, rounded};
use crate::report::{
    Comparison, Measurement, OperationStats, Outages, QUANTILES, Report, TimelinePoint, millis, unique,
};

const STYLE: &str = include_str!("page.css");

/// Renders the page for one or more named runs. The name of a single run may be empty.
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
                @for (name, run) in runs {
                    @if !name.is_empty() { h3 { (name) } }
                    p.quiet { code { (run.command) } br; (with_micro_sign(&run.host.to_string())) }
                }
                @for mix in all.mixes() { (section(mix, &all.of(mix))) }
            }
        }
    };
    page.into_string()
}

/// Renders the section for one mix.
fn section(mix: &str, seen: &[(&str, &Measurement)]) -> Markup {
    let operations = unique(
        seen.iter()
            .flat_map(|(_, one)| one.operations.keys().map(String::as_str)),
    );
    let has_names = seen.iter().any(|(name, _)| !name.is_empty());
    html! {
        h2 { (mix) }
        p.quiet { (unique(seen.iter().map(|(_, one)| one.pace.as_str())).join("; ")) }
        @for (name, one) in seen {
            @if let Some(doubt) = &one.generator.doubt { p.doubt { "Warning" (suffix(name)) ": " (with_micro_sign(doubt)) "." } }
        }
        div.wide { table {
            tr {
                th.name { "operation" } @if has_names { th.name { "run" } }
                th { "answers/s" } th.minor { "refused" } th { "lost" }
                @for (quantile, _) in QUANTILES { th.minor[is_minor(quantile)] { (quantile) ", ms" } }
            }
            @for operation in &operations { @for (name, one) in seen {
                @if let Some(figures) = one.operations.get(*operation) {
                    tr { td.name { (operation) } @if has_names { td.name title=(one.pace) { (name) } } (cells(figures)) }
                }
            } }
        } }
        @for (name, one) in seen {
            @if let Some(trouble) = &one.trouble { (outages(name, trouble)) }
        }
        div.charts {
            (PreEscaped(timeline("Answers per second", seen, |moment| Some(moment.per_second))))
            // A second without answers has no latency.
            (PreEscaped(timeline("p99 of each second, ms", seen, |moment| (moment.p99_ns > 0).then(|| millis(moment.p99_ns)))))
            @for operation in &operations { (PreEscaped(percentiles(operation, seen))) }
        }
    }
}

/// Returns the words that name a run after a heading.
fn suffix(name: &str) -> String {
    if name.is_empty() {
        String::new()
    } else {
        format!(" in {name}")
    }
}

/// Replaces the unit "us", which suits a terminal, with "µs".
fn with_micro_sign(text: &str) -> String {
    let is_unit = |word: &str| word.trim_end_matches([',', ':', ';']) == "us";
    let words = text.split(' ').map(|word| {
        if is_unit(word) {
            word.replace('u', "µ")
        } else {
            word.to_owned()
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Whether a narrow screen hides a quantile's column, to make room for p99.
fn is_minor(quantile: &str) -> bool {
    quantile == "p90"
}

fn cells(figures: &OperationStats) -> Markup {
    html! {
        td { (format!("{:.0}", figures.per_second)) } td.minor { (figures.refused) } td { (figures.lost) }
        @for (quantile, _) in QUANTILES {
            td.minor[is_minor(quantile)] { (format!("{:.3}", millis(figures.latency_ns.get(quantile).copied().unwrap_or_default()))) }
        }
    }
}

/// Renders the faults and outages of one run, and explains their marks in the timelines.
fn outages(name: &str, trouble: &Outages) -> Markup {
    let (median, longest) = trouble.session_gaps();
    let (losses, expiries) = trouble.losses();
    html! {
        h3 { "Faults and lost connections" (suffix(name)) }
        ul {
            @for step in &trouble.steps {
                li {
                    (format!("Fault at {:.1} s (dashed line): ", step.at_s)) code { (step.command) }
                    @if let Some(problem) = &step.problem { " (" (problem) ")" }
                }
            }
            li {
                "Connections lost: " (losses) @if !trouble.disconnects.is_empty() { " (solid vertical lines)" }
                ". Sessions expired: " (expiries) "."
            }
            li {
                (format!("Longest time without a success: {:.3} s overall, ", trouble.gap_s))
                (format!("{median:.3} s for the median session, {longest:.3} s for the worst session."))
            }
        }
    }
}

/// Draws latency by percentile. Each additional nine on the x axis has the same width.
fn percentiles(operation: &str, seen: &[(&str, &Measurement)]) -> String {
    let line = |figures: &OperationStats| -> Vec<(f64, f64)> {
        let inner = figures
            .curve_ns
            .iter()
            .filter(|(quantile, ns)| *quantile < 1.0 && *ns > 0);
        inner
            .map(|(quantile, ns)| (-(1.0 - quantile).log10(), millis(*ns).log10()))
            .collect()
    };
    let lines = seen
        .iter()
        .filter_map(|(name, one)| Some((*name, line(one.operations.get(operation)?))));
    let title = format!("{operation}: latency by percentile, ms");
    let nines = |nines: &f64| format!("{}%", rounded(&(100.0 - 100.0 / 10_f64.powf(*nines))));
    let y_label = |log: &f64| rounded(&10_f64.powf(*log));
    Chart {
        title: &title,
        lines: lines.collect(),
        from: None,
        x_label: &nines,
        y_label: &y_label,
    }
    .svg_with([Scale::Nines, Scale::Log], Vec::new())
}

fn timeline(title: &str, seen: &[(&str, &Measurement)], value: fn(&TimelinePoint) -> Option<f64>) -> String {
    let line = |one: &Measurement| {
        one.seconds
            .iter()
            .filter_map(|moment| Some((moment.until_s, value(moment)?)))
            .collect()
    };
    let lines: Vec<Series<'_>> = seen.iter().map(|(name, one)| (*name, line(one))).collect();
    let mut marks = Vec::new();
    for (series, trouble) in seen
        .iter()
        .enumerate()
        .filter_map(|(at, (_, one))| Some((at, one.trouble.as_ref()?)))
    {
        marks.extend(trouble.steps.iter().map(|step| Mark {
            series,
            x: step.at_s,
            label: None,
        }));
        marks.extend(trouble.disconnects.iter().map(|lost| {
            let label = format!(
                "{} connection{} lost",
                lost.count,
                if lost.count == 1 { "" } else { "s" }
            );
            Mark {
                series,
                x: lost.at_s,
                label: Some(label),
            }
        }));
    }
    let x_label = |second: &f64| format!("{} s", rounded(second));
    Chart {
        title,
        lines,
        from: Some(0.0),
        x_label: &x_label,
        y_label: &rounded,
    }
    .svg_with([Scale::Linear; 2], marks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::report;

    /// Regression: a short run had a tick at half a nine, labelled "68.377223%".
    #[test]
    fn percentile_ticks_are_round() {
        let labels = |last: f64| {
            let mut one = report(2_000).measurements.remove(0);
            one.operations.get_mut("set").unwrap().curve_ns = vec![(0.0, 1_000), (last, 9_000)];
            let svg = percentiles("set", &[("", &one)]);
            let mut labels: Vec<_> = svg.lines().filter(|line| line.ends_with('%')).collect();
            labels.sort_unstable();
            labels.join(" ")
        };
        assert_eq!(labels(0.75), "0% 50%");
        assert_eq!(labels(0.995), "0% 50% 90% 99%");
        assert_eq!(labels(0.999_95), "0% 90% 99% 99.9% 99.99%");
    }

    #[test]
    fn runs_share_a_section_and_text_is_escaped() {
        let one = report(2_000);
        let other = report(5_000);
        let page = page(&[("<one>", &one), ("other", &other)]);
        assert_eq!(page.matches("<h2>").count(), 1, "one mix: {page}");
        assert!(
            page.contains("set</td><td class=\"name\" title=\"0/s at fixed intervals\">&lt;one&gt;</td>"),
            "{page}"
        );
        assert_eq!(page.matches("<svg").count(), 3, "{page}");
        assert!(!page.contains("<one>") && !page.contains("<CPU>"), "{page}");
        assert!(
            !page.contains("http://www.w3.org/1999/xlink") && !page.contains("src="),
            "the page is self-contained"
        );
    }
}
