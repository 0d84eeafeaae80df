// The EventBridge operations that the console calls: https://docs.aws.amazon.com/eventbridge/latest/APIReference/

import { jsonClient, send } from "../../../api/request.ts";
import type { Backlog } from "../backlog.ts";
import { PAGE_SIZE } from "../pages.ts";
import { type Timed, withNextRun } from "../timers.tsx";

export const DEFAULT_BUS = "default";

const events = jsonClient("events", "AWSEvents", "1.1");

export interface Rule {
  Name: string;
  Arn: string;
  EventBusName: string;
  State: string;
  Description?: string;
  ScheduleExpression?: string;
  EventPattern?: string;
  RoleArn?: string;
}

export interface Target {
  Id: string;
  Arn: string;
  Input?: string;
  InputPath?: string;
  InputTransformer?: { InputTemplate: string };
  DeadLetterConfig?: { Arn?: string };
}

/** Returns the names of all buses. A cluster has at most 100, besides the default bus. */
export async function listBuses(signal: AbortSignal): Promise<string[]> {
  type Reply = { EventBuses: { Name: string }[]; NextToken?: string };
  const names: string[] = [];
  let NextToken: string | undefined;
  do {
    const reply: Reply = await events("ListEventBuses", { NextToken }, { signal });
    names.push(...reply.EventBuses.map(({ Name }) => Name));
    NextToken = reply.NextToken;
  } while (NextToken);
  return names;
}

export async function getBacklog(Name: string, signal: AbortSignal): Promise<Backlog> {
  type Reply = { UndeliveredCount: number; OldestAgeSeconds?: number };
  const reply = await events<Reply>("StatorInspectEventBus", { Name }, { signal });
  return { undelivered: reply.UndeliveredCount, oldestAgeSeconds: reply.OldestAgeSeconds };
}

export async function listRules(EventBusName: string, prefix: string, NextToken?: string, signal?: AbortSignal) {
  const request = { EventBusName, NamePrefix: prefix || undefined, Limit: PAGE_SIZE, NextToken };
  const reply = await events<{ Rules: Rule[]; NextToken?: string }>("ListRules", request, { signal });
  return { items: reply.Rules, nextToken: reply.NextToken };
}

export async function describeRule(EventBusName: string, Name: string, signal: AbortSignal): Promise<Rule & Timed> {
  const headers = { "content-type": "application/x-amz-json-1.1", "x-amz-target": "AWSEvents.DescribeRule" };
  return withNextRun(await send({ service: "events", headers, body: JSON.stringify({ EventBusName, Name }), signal }));
}

/** Returns all targets of a rule, which has at most five. */
export async function listTargets(EventBusName: string, Rule: string, signal: AbortSignal): Promise<Target[]> {
  return (await events<{ Targets: Target[] }>("ListTargetsByRule", { EventBusName, Rule }, { signal })).Targets;
}

export function setRuleEnabled({ EventBusName, Name }: Rule, isEnabled: boolean) {
  return events(isEnabled ? "EnableRule" : "DisableRule", { EventBusName, Name });
}
