//! `stator faults run`: runs a command under a set of rules, and removes them however the command ends.

use super::{
    add, clear, milliseconds,
    presets::{self, Preset},
    print_hits,
};
use crate::{
    args::AnyTarget,
    common::{connection::connect, target::endpoint_from_env},
    output,
};
use clap::Args;
use futures::FutureExt;
use rustix::{
    process::{Pid, Signal, getpgrp, kill_process},
    termios::tcgetpgrp,
};
use stator_cluster::admin::text;
use stator_proto::faults::{ClearFaultsRequest, FaultsReply, Rule, RuleStatus};
use stator_server::{error::ServerError, settings::time::duration};
use std::{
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

#[derive(Args, Debug)]
pub struct RunArgs {
    /// The faults to inject; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', required = true)]
    preset: Vec<Preset>,
    /// Hit only this table; NAME* selects all tables whose names start with NAME [default: all tables]
    #[arg(long, value_name = "NAME")]
    table: Option<String>,
    /// Repeat the choices of an earlier run with this seed [default: random]
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Time after which the rules expire, even if the command still runs; at most 1d
    #[arg(long = "for", default_value = "1h", value_name = "TIME", value_parser = duration)]
    lifetime: Duration,
    /// The command and its arguments. It gets AWS_ENDPOINT_URL, unless that is set
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// The signals that would otherwise end this process before it has removed its rules.
struct Signals([unix::Signal; 3]);

impl Signals {
    fn listen() -> io::Result<Signals> {
        let (interrupt, terminate) = (unix::signal(SignalKind::interrupt())?, unix::signal(SignalKind::terminate())?);
        Ok(Signals([interrupt, terminate, unix::signal(SignalKind::hangup())?]))
    }

    async fn next(&mut self) -> Signal {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => Signal::INT,
            _ = terminate.recv() => Signal::TERM,
            _ = hangup.recv() => Signal::HUP,
        }
    }

    /// Runs the command and passes signals on to it. Does not start it if a signal has already arrived.
    async fn run(&mut self, mut command: Command) -> io::Result<ExitStatus> {
        if let Some(signal) = self.next().now_or_never() {
            return Ok(ExitStatus::from_raw(signal.as_raw()));
        }
        let mut child = command.spawn()?;
        let pid = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        // A terminal sends Ctrl-C to the command itself, and a second one would interrupt its cleanup.
        let is_in_foreground = || File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()));
        loop {
            let signal = tokio::select! {
                status = child.wait() => return status,
                signal = self.next() => signal,
            };
            if let Some(pid) = pid.filter(|_| signal != Signal::INT || !is_in_foreground()) {
                // This fails only if the command has just ended.
                let _ = kill_process(pid, signal);
            }
        }
    }
}

pub async fn run(arguments: RunArgs, target: &AnyTarget) -> Result<ExitCode, ServerError> {
    let RunArgs { preset, table, seed, lifetime, command } = arguments;
    let (program, rest) = command.split_first().ok_or_else(|| ServerError::Usage("name a command".to_owned()))?;
    let mut command = Command::new(program);
    command.args(rest);
    if endpoint_from_env().is_none() {
        let url = match target.endpoint() {
            Some(url) => url,
            None => stator_admin::client::endpoint(&mut connect(&target.local).await?).await?.0,
        };
        command.env("AWS_ENDPOINT_URL", url);
    }
    let mut signals = Signals::listen().map_err(ServerError::io("cannot handle signals"))?;
    let (table, lifetime_ms) = (table.unwrap_or_default(), Some(milliseconds(lifetime)));
    let added = add(target, presets::rules(&preset, &Rule { table, seed, lifetime_ms, ..Rule::default() })).await?;
    let status = signals.run(command).await;
    let ids: Vec<u64> = added.rules.iter().map(|rule| rule.id).collect();
    match clear(target, ClearFaultsRequest { ids, all: false }).await {
        // The report goes to stderr, so that stdout has only the command's output.
        Ok(reply) if status.is_ok() => drop(writeln!(io::stderr(), "\n{}", output::capture(|| report(&reply)))),
        Ok(_) => {}
        Err(error) => {
            output::warning(&format!("the rules stay until they expire, or until `stator faults clear`: {error}"));
        }
    }
    let status = status.map_err(ServerError::io(format!("cannot run {}", program.display())))?;
    // As in a shell, a command that a signal has ended has the status 128 plus the signal's number.
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

fn report(reply: &FaultsReply) {
    let Some(seed) = reply.rules.first().and_then(|status| status.rule.as_ref()?.seed) else {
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
    if reply.rules.iter().all(|status| counts(status).0 == 0) {
        output::line("No request matched a rule. Check the presets, and that the command uses this cluster.");
    }
    if reply.rules.iter().any(|status| status.remaining_ms == 0) {
        output::line("The rules expired before the command ended. Pass a longer time to --for.");
    }
}
