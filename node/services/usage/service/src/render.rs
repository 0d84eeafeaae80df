//! Renders a report for `stator usage`, as tables or as JSON.

use serde_json::{Value, json};
use stator_cluster::admin::text;
use stator_proto::usage::{GetUsageReply, Period, Prices, ResourceType, Row};

/// The CLI's functions that print a line, and a table with headings.
pub struct Output {
    pub line: fn(&str),
    pub table: fn(&[&str], Vec<Vec<String>>),
}

fn rows_of(reply: &GetUsageReply, resource_type: ResourceType) -> Vec<&Row> {
    reply.rows.iter().filter(|row| row.r#type() == resource_type).collect()
}

fn total<'a>(rows: impl IntoIterator<Item = &'a Row>) -> Row {
    rows.into_iter().fold(Row { name: "(total)".to_owned(), ..Row::default() }, |sum, row| Row {
        requests: sum.requests + row.requests,
        read_units: sum.read_units + row.read_units,
        write_units: sum.write_units + row.write_units,
        gb_seconds: sum.gb_seconds + row.gb_seconds,
        cost: sum.cost + row.cost,
        bytes: row.bytes.map(|bytes| bytes + sum.bytes.unwrap_or(0)).or(sum.bytes),
        ..sum
    })
}

/// Formats a number with thousands separators and this many decimal places.
fn decimal(number: f64, places: usize) -> String {
    let formatted = format!("{number:.places$}");
    let parts = formatted.split_once('.').and_then(|(whole, fraction)| Some((whole.parse().ok()?, fraction)));
    parts.map_or_else(|| formatted.clone(), |(whole, fraction)| format!("{}.{fraction}", text::count(whole)))
}

/// Prints the reply to a request for the period `by`, with totals and prices.
pub fn print(output: &Output, reply: &GetUsageReply, by: Period) {
    (output.line)(&format!("usage from {} until {}", text::date(reply.since_ms), text::date(reply.until_ms)));
    if reply.rows.is_empty() {
        (output.line)("no usage was recorded");
        return;
    }
    // Only the totals have sizes.
    let heads = ["TABLE", "REQUESTS", "READ UNITS", "WRITE UNITS", "COST", "GB NOW"];
    let heads = heads.into_iter().take(if by == Period::Total { 6 } else { 5 }).collect();
    print_table(output, by, heads, &rows_of(reply, ResourceType::Table), |row| {
        let gb = row.bytes.map_or_else(|| "-".to_owned(), |bytes| decimal(bytes as f64 / f64::from(1 << 30), 3));
        vec![decimal(row.read_units, 1), text::count(row.write_units as u64), decimal(row.cost, 4), gb]
    });
    let heads = vec!["FUNCTION", "REQUESTS", "GB-SECONDS", "COST"];
    print_table(output, by, heads, &rows_of(reply, ResourceType::Function), |row| {
        vec![decimal(row.gb_seconds, 3), decimal(row.cost, 4)]
    });
    let Prices { million_read_units, million_write_units, million_invocations, gb_second_x86, gb_second_arm } =
        reply.prices.unwrap_or_default();
    (output.line)(&format!(
        "\ntotal cost: {}\n\n\
         prices, from the node's --price-* settings (by default AWS's on-demand prices for us-east-1, in USD):\n  \
         tables: {million_read_units} per million read units, {million_write_units} per million write units\n  \
         functions: {million_invocations} per million requests, {gb_second_x86} per GB-second ({gb_second_arm} on \
         arm64)\n\
         the cost ignores storage, the free tier and provisioned pricing",
        decimal(total(&reply.rows).cost, 4)
    ));
}

/// Prints `rows` and their total. `cells` returns the cells that follow the name and the requests.
fn print_table(output: &Output, by: Period, heads: Vec<&str>, rows: &[&Row], cells: fn(&Row) -> Vec<String>) {
    if rows.is_empty() {
        return;
    }
    let period = |row: &Row| text::date(row.start_ms).chars().take(if by == Period::Day { 10 } else { 20 }).collect();
    let has_periods = by != Period::Total;
    let line = |period: String, row: &Row| {
        let cells = [row.name.clone(), text::count(row.requests)].into_iter().chain(cells(row)).take(heads.len());
        has_periods.then_some(period).into_iter().chain(cells).collect()
    };
    let mut lines: Vec<Vec<String>> = rows.iter().map(|row| line(period(row), row)).collect();
    if rows.len() > 1 {
        lines.push(line(String::new(), &total(rows.iter().copied())));
    }
    let heads: Vec<&str> = has_periods.then(|| by.as_str_name()).into_iter().chain(heads).collect();
    (output.line)("");
    (output.table)(&heads, lines);
}

/// Returns the output of `stator usage --json`.
pub fn as_json(reply: &GetUsageReply) -> Value {
    let table = |row: &Row| {
        json!({
            "start": text::date(row.start_ms), "name": row.name, "requests": row.requests, "read_units": row.read_units,
            "write_units": row.write_units, "cost": row.cost, "bytes": row.bytes,
        })
    };
    let function = |row: &Row| {
        json!({
            "start": text::date(row.start_ms), "name": row.name, "requests": row.requests, "gb_seconds": row.gb_seconds,
            "cost": row.cost,
        })
    };
    let prices = reply.prices.unwrap_or_default();
    json!({
        "since": text::date(reply.since_ms),
        "until": text::date(reply.until_ms),
        "tables": rows_of(reply, ResourceType::Table).into_iter().map(table).collect::<Value>(),
        "functions": rows_of(reply, ResourceType::Function).into_iter().map(function).collect::<Value>(),
        "cost": total(&reply.rows).cost,
        "prices": {
            "million_read_units": prices.million_read_units,
            "million_write_units": prices.million_write_units,
            "million_invocations": prices.million_invocations,
            "gb_second_x86": prices.gb_second_x86,
            "gb_second_arm": prices.gb_second_arm,
        },
        "unresponsive_nodes": reply.unresponsive_nodes,
    })
}
