//! `stator usage`: shows the usage of tables and functions, and its cost.

use super::connection::{any_channel, call_failed};
use crate::{args::AnyTarget, output};
use clap::{Args, ValueEnum};
use stator_admin::client::REPLY_BYTES_MAX;
use stator_cluster::admin::text;
use stator_proto::usage::{GetUsageRequest, Period, usage_client::UsageClient};
use stator_server::{error::ServerError, settings::time::timestamp_ms};
use stator_usage_service::render::{Output, as_json, print};

#[derive(Args, Debug)]
pub struct UsageArgs {
    /// Show only tables and functions whose name contains this text
    name: Option<String>,
    #[command(flatten)]
    target: AnyTarget,
    /// Month to show, in UTC [default: this month]
    #[arg(long, value_name = "YYYY-MM", value_parser = month_ms, conflicts_with_all = ["since", "until"])]
    month: Option<(u64, u64)>,
    /// Start of the time range: a date in UTC, a timestamp, or a time ago such as 7d
    #[arg(long, value_name = "TIME", value_parser = time_ms)]
    since: Option<u64>,
    /// End of the time range, exclusive: 2026-04-01 ends with March 31 [default: now]
    #[arg(long, value_name = "TIME", value_parser = time_ms, requires = "since")]
    until: Option<u64>,
    /// Show each day or hour separately
    #[arg(long, value_name = "PERIOD")]
    by: Option<By>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum By {
    Day,
    Hour,
}

fn time_ms(text: &str) -> Result<u64, String> {
    let advice =
        "expected a date such as 2026-03-01, a timestamp such as 2026-03-01T14:00:00Z, or a time ago such as 7d";
    timestamp_ms(text).or_else(|_| timestamp_ms(&format!("{text}T00:00:00Z"))).map_err(|_| advice.to_owned())
}

/// Returns the start of a month, and that of the next one.
fn month_ms(text: &str) -> Result<(u64, u64), String> {
    let start = |year: u32, month: u32| time_ms(&format!("{year:04}-{month:02}-01")).ok();
    let range = text.split_once('-').and_then(|(year, month)| {
        let (year, month) = (year.parse().ok()?, month.parse().ok()?);
        Some((start(year, month)?, start(year + month / 12, month % 12 + 1)?))
    });
    range.ok_or_else(|| "expected a year and a month, such as 2026-03".to_owned())
}

pub async fn run(arguments: UsageArgs) -> Result<(), ServerError> {
    let UsageArgs { name, target, month, since, until, by, json } = arguments;
    let by = match by {
        None => Period::Total,
        Some(By::Day) => Period::Day,
        Some(By::Hour) => Period::Hour,
    };
    let (since_ms, until_ms) = month.map_or((since, until), |(start, end)| (Some(start), Some(end)));
    let request = GetUsageRequest { since_ms, until_ms, by: by.into(), name: name.clone().unwrap_or_default() };
    let mut client = UsageClient::new(any_channel(&target).await?).max_decoding_message_size(REPLY_BYTES_MAX);
    let reply = client.get_usage(request).await.map_err(call_failed)?.into_inner();
    for node in &reply.unresponsive_nodes {
        output::warning(&format!("node {node} does not answer, so its most recent usage is missing"));
    }
    if !reply.is_recording {
        output::warning("this node records no usage, because it was started with --usage-interval off");
    }
    if json {
        output::line(&as_json(&reply).to_string());
    } else if let Some(name) = name.filter(|_| reply.rows.is_empty()) {
        let (since, until) = (text::date(reply.since_ms), text::date(reply.until_ms));
        output::line(&format!("no name matches {name:?} in the usage from {since} until {until}"));
    } else {
        print(&Output { line: output::line, table: output::table }, &reply, by);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn month_ends_at_the_start_of_the_next_one() {
        let dates = |month| month_ms(month).map(|(start, end)| format!("{} {}", text::date(start), text::date(end)));
        assert_eq!(dates("2026-12").as_deref(), Ok("2026-12-01T00:00:00Z 2027-01-01T00:00:00Z"));
        assert_eq!(dates("2028-02").as_deref(), Ok("2028-02-01T00:00:00Z 2028-03-01T00:00:00Z"));
        for wrong in ["", "2026", "2026-00", "2026-13", "2026-03-01", "26-03", "4294967295-12"] {
            assert!(month_ms(wrong).is_err(), "{wrong}");
        }
    }
}
