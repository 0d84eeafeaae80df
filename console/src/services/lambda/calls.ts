// Derives a function's calls from its log. The lines come from node/services/lambda/functions/src/report.rs and from
// the runtime clients, and have the same form as at AWS.

import type { LogEvent } from "./latestEvents.ts";

/** The filter pattern for the lines that `callsOf` needs. */
export const CALL_PATTERN =
  '?"START RequestId: " ?"REPORT RequestId: " ?"[ERROR] " ?"Invoke Error " ?"Uncaught Exception " ' +
  '?"Unhandled Promise Rejection " ?"The response of "';

/** The fields of the REPORT line, which ends each call. */
export interface Report {
  id: string;
  durationMs: number;
  memoryMb: number;
  /** The time that a new instance took to start. Absent if the call used a running instance. */
  initMs?: number;
  /** Set if the call timed out or the instance crashed. An exception in the handler does not appear here. */
  fault?: string;
}

export interface Call {
  id: string;
  stream: string;
  startedAt: number;
  /** Absent, as is `report`, while the call runs or if its node died. */
  endedAt?: number;
  report?: Report;
  error?: string;
}

export function parseReport(line: string): Report | undefined {
  const id = /^REPORT RequestId: (\S+)\t/.exec(line)?.[1];
  if (!id) return undefined;
  const field = (name: string) => new RegExp(`\t${name}: (\\S+)`).exec(line)?.[1];
  const init = field("Init Duration");
  return {
    id,
    durationMs: Number(field("Duration")),
    memoryMb: Number(field("Max Memory Used")),
    initMs: init ? Number(init) : undefined,
    fault: field("Status") === "timeout" ? "Timed out" : field("Error Type"),
  };
}

/** Returns the error if the Python or Node.js runtime wrote this line for a failed call. */
export function parseError(line: string): string | undefined {
  // Python's `logging` puts a tab after the level, so an error that the handler only logs does not match.
  const python = /^\[ERROR\] ([\w.]+(?::.*|$))/.exec(line.trimEnd());
  const tooLarge = /(?:^\[ERROR\] |\tERROR\t)(The response of \d+ bytes is too large)/.exec(line);
  const node = /\tERROR\t(?:Invoke Error|Uncaught Exception|Unhandled Promise Rejection) \t(.*)/.exec(line)?.[1];
  if (node === undefined) return (python ?? tooLarge)?.[1];
  try {
    const { errorType, errorMessage } = JSON.parse(node);
    return `${errorType}: ${errorMessage}`;
  } catch {
    return node;
  }
}

/** Returns the calls whose START line is among the events, newest first. */
export function callsOf(events: LogEvent[]): Call[] {
  const calls: Call[] = [];
  // An instance has its own log stream and runs one call at a time. An error in its start precedes the START line.
  const instances = new Map<string, { call?: Call; error?: string }>();
  for (const { logStreamName: stream, timestamp, message } of events) {
    const instance = instances.get(stream) ?? {};
    instances.set(stream, instance);
    const [id, report] = [/^START RequestId: (\S+)/.exec(message)?.[1], parseReport(message)];
    if (id) {
      instance.call = { id, stream, startedAt: timestamp };
      calls.push(instance.call);
    } else if (report) {
      const error = instance.error ?? report.fault;
      if (instance.call?.id === report.id) Object.assign(instance.call, { report, endedAt: timestamp, error });
      instances.delete(stream);
    } else {
      instance.error = parseError(message) ?? instance.error;
    }
  }
  return calls.reverse();
}

/** Returns the lines of a call, and of its instance's start, from events of the instance's log stream. */
export function linesOf(id: string, events: LogEvent[]): LogEvent[] {
  const reports = events.map(({ message }) => parseReport(message)?.id);
  const end = reports.includes(id) ? reports.lastIndexOf(id) : events.length;
  return events.slice(reports.slice(0, end).findLastIndex(Boolean) + 1, end + 1);
}
