//! `stator faults run`: runs a command under a set of rules, and removes them however the command ends.

use super::{
    add, clear, milliseconds,
    presets::{self, Preset},
    print_hits, renew,
};
use crate::{args::AnyTarget, common::connection::connect, output};
use clap::{Args, builder::NonEmptyStringValueParser};
use futures::{FutureExt, future::select_all};
use rustix::{
    process::{Pid, Signal, getpgrp, kill_process},
    termios::tcgetpgrp,
};
use stator_cluster::admin::text;
use stator_environment::os;
use stator_proto::faults::{ClearFaultsRequest, FaultsReply, Rule, RuleStatus};
use stator_server::{error::ServerError, variable};
use std::{
    convert::Infallible,
    ffi::OsString,
    fs::File,
    io::{self, Write},
    os::unix::process::ExitStatusExt,
    process::{ExitCode, ExitStatus},
    time::Duration,
};
use tokio::{
    process::Command,
    signal::unix::{self, SignalKind},
};

/// The number of hits in the report.
const HITS_MAX: usize = 10;
/// The lifetime of the rules. It is short, because nothing removes them if this process is killed.
const LIFETIME: Duration = Duration::from_secs(30);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub struct RunArgs {
    /// The faults to inject; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', required = true)]
    preset: Vec<Preset>,
    /// Hit only this table; NAME* selects all tables whose names start with NAME [default: all tables]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    table: Option<String>,
    /// Repeat the choices of an earlier run with this seed [default: random]
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// The command and its arguments. Its AWS_ENDPOINT_URL names the node that has the rules
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// The signals that would otherwise end this process before it has removed its rules.
struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    fn listen() -> io::Result<Signals> {
        // Under `nohup` the command should outlive its terminal, and a handler would defeat that.
        let hangup = (!os::is_hangup_ignored()).then_some(Signal::HUP);
        let listen =
            |signal: Signal| unix::signal(SignalKind::from_raw(signal.as_raw())).map(|stream| (signal, stream));
        let signals = [Signal::INT, Signal::QUIT, Signal::TERM].into_iter().chain(hangup);
        signals.map(listen).collect::<io::Result<_>>().map(Signals)
    }

    async fn next(&mut self) -> Signal {
        select_all(self.0.iter_mut().map(|(signal, stream)| Box::pin(stream.recv().map(move |_| *signal)))).await.0
    }

    /// Runs the command and passes signals on to it. Does not start it if a signal has already arrived.
    async fn run(&mut self, mut command: Command) -> io::Result<ExitStatus> {
        if let Some(signal) = self.next().now_or_never() {
            return Ok(ExitStatus::from_raw(signal.as_raw()));
        }
        let mut child = command.spawn()?;
        let pid = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        // A terminal sends Ctrl-C and Ctrl-\ to the command itself, and a second signal would interrupt its cleanup.
        let is_in_foreground = || File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()));
        loop {
            let signal = tokio::select! {
                status = child.wait() => return status,
                signal = self.next() => signal,
            };
            if let Some(pid) = pid.filter(|_| ![Signal::INT, Signal::QUIT].contains(&signal) || !is_in_foreground()) {
                // This fails only if the command has just ended.
                let _ = kill_process(pid, signal);
            }
        }
    }
}

pub async fn run(arguments: RunArgs, target: &AnyTarget) -> Result<ExitCode, ServerError> {
    let RunArgs { preset, table, seed, command } = arguments;
    let (program, rest) = command.split_first().ok_or_else(|| ServerError::Usage("name a command".to_owned()))?;
    let mut command = Command::new(program);
    command.args(rest);
    let url = match target.endpoint() {
        Some(url) => url,
        None => stator_admin::client::endpoint(&mut connect(&target.local).await?).await?.0,
    };
    // The SDKs prefer the variable of the service. If that is set, the general one is meant for other services.
    let has_own_variable = variable("AWS_ENDPOINT_URL_DYNAMODB").is_some();
    command.env(if has_own_variable { "AWS_ENDPOINT_URL_DYNAMODB" } else { "AWS_ENDPOINT_URL" }, url);
    let mut signals = Signals::listen().map_err(ServerError::io("cannot handle signals"))?;
    let (table, lifetime_ms) = (table.unwrap_or_default(), Some(milliseconds(LIFETIME)));
    let added = add(target, presets::rules(&preset, &Rule { table, seed, lifetime_ms, ..Rule::default() })).await?;
    let ids: Vec<u64> = added.rules.iter().map(|rule| rule.id).collect();
    let status = tokio::select! {
        status = signals.run(command) => status,
        never = keep_renewing(target, &ids) => match never {},
    };
    match clear(target, ClearFaultsRequest { ids, all: false }).await {
        // The report goes to stderr, so that stdout has only the command's output.
        Ok(reply) if status.is_ok() => {
            drop(writeln!(io::stderr(), "\n{}", output::capture(|| report(&added, &reply))));
        }
        Ok(_) => {}
        Err(error) => output::warning(&format!("the rules stay for up to {LIFETIME:?}: {error}")),
    }
    let status = status.map_err(ServerError::io(format!("cannot run {}", program.display())))?;
    // As in a shell, a command that a signal has ended has the status 128 plus the signal's number.
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

async fn keep_renewing(target: &AnyTarget, ids: &[u64]) -> Infallible {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        if let Err(error) = renew(target, ids.to_vec()).await {
            output::warning(&format!("cannot renew the rules, so the command may run without faults: {error}"));
        }
    }
}

/// Prints what was injected. `added` and `reply` have the rules as they were before and after the command.
fn report(added: &FaultsReply, reply: &FaultsReply) {
    let Some(Rule { seed: Some(seed), table, .. }) = reply.rules.first().and_then(|status| status.rule.as_ref()) else {
        return output::line("The rules were removed while the command ran, so their hits are unknown.");
    };
    let counts = |status: &RuleStatus| status.counts.as_ref().map_or((0, 0), |it| (it.matched, it.injected));
    let injected = reply.rules.iter().map(|status| counts(status).1).sum();
    output::line(&format!("Injected {}. To repeat the choices, pass --seed {seed}", text::counted(injected, "faults")));
    let row = |status: &RuleStatus| {
        let (kind, (matched, injected)) = (status.rule.as_ref().map_or("", |rule| &rule.kind), counts(status));
        vec![kind.to_owned(), status.description.clone(), text::count(matched), text::count(injected)]
    };
    output::table(&["FAULT", "SELECTS", "MATCHED", "INJECTED"], reply.rules.iter().map(row).collect());
    print_hits(reply, HITS_MAX);
    if injected > 0 {
        return;
    }
    output::line("No fault was injected, so this run shows nothing about how the command handles faults.");
    if reply.rules.iter().any(|status| counts(status).0 > 0) {
        return output::line("Requests matched, but none was chosen. Try other seeds, or send more requests.");
    }
    // A missing table is no mistake by itself, because the command may create and delete it.
    if table != "*" && !added.rules.iter().chain(&reply.rules).any(|status| status.has_tables) {
        output::line(&format!("--table {table} selected no table before or after the command."));
    }
    let options = if table == "*" { "--preset" } else { "--preset and --table" };
    output::line(&format!("No request matched a rule. Check {options}, and that the command uses this cluster."));
}
