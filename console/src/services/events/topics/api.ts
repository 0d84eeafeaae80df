// The SNS operations that the console calls: https://docs.aws.amazon.com/sns/latest/api/

import { queryClient } from "../../../api/query.ts";
import { members, textOf, type XmlElement } from "../../../api/xml.ts";
import type { Backlog } from "../backlog.ts";
import type { Message } from "../messages.tsx";
import { nameOf } from "../paths.ts";

export const PEEK_MAX = 10;

export const sns = queryClient("sns", "2010-03-31");

export type Attributes = Partial<Record<string, string>>;

export interface Topic extends Backlog {
  bytes: number;
  attributes: Attributes;
}

export interface Subscription {
  /** It is absent until an HTTP endpoint has confirmed the subscription. */
  arn?: string;
  protocol: string;
  endpoint: string;
}

function attributesOf(result?: XmlElement): Attributes {
  return Object.fromEntries(
    members(result, "Attributes").map((entry) => [textOf(entry, "key"), textOf(entry, "value")]),
  );
}

/** Returns the parameters for the map `Attributes` of a request. */
export function attributeParameters(attributes: Record<string, string>): Record<string, string> {
  const pairs = Object.entries(attributes).flatMap(([key, value], index) => [
    [`Attributes.entry.${index + 1}.key`, key],
    [`Attributes.entry.${index + 1}.value`, value],
  ]);
  return Object.fromEntries(pairs);
}

/** Reads 100 topics, and returns the ARNs of those whose names contain `text`. ListTopics has no filter. */
export async function listTopics(text: string, NextToken: string | undefined, signal: AbortSignal) {
  const result = await sns("ListTopics", NextToken ? { NextToken } : {}, signal);
  const arns = members(result, "Topics").map((topic) => textOf(topic, "TopicArn"));
  return { items: arns.filter((arn) => nameOf(arn).includes(text)), nextToken: textOf(result, "NextToken") };
}

export async function getTopic(TopicArn: string, signal: AbortSignal): Promise<Topic> {
  const attributes = attributesOf(await sns("GetTopicAttributes", { TopicArn }, signal));
  const backlog = await sns("StatorInspectTopic", { TopicArn }, signal);
  const age = textOf(backlog, "OldestAgeSeconds");
  return {
    undelivered: Number(textOf(backlog, "UndeliveredCount")),
    bytes: Number(textOf(backlog, "StoredBytes")),
    oldestAgeSeconds: age ? Number(age) : undefined,
    attributes,
  };
}

/** Returns the next waiting deliveries, without changing them. */
export async function peek(TopicArn: string): Promise<Message[]> {
  const result = await sns("StatorInspectTopic", { TopicArn, MaxNumberOfMessages: String(PEEK_MAX) });
  return members(result, "Messages").map((message) => {
    const properties: [string, string][] = [
      ["Subject", textOf(message, "Subject")],
      ["Subscription", textOf(message, "SubscriptionArn")],
    ];
    return {
      id: textOf(message, "MessageId"),
      sentMs: Date.parse(textOf(message, "Timestamp")),
      attempts: Number(textOf(message, "Attempts")),
      body: textOf(message, "Message"),
      properties: properties.filter(([, value]) => value),
    };
  });
}

/** Reads 100 subscriptions, and returns those whose endpoints contain `text`. */
export async function listSubscriptions(TopicArn: string, text: string, NextToken?: string, signal?: AbortSignal) {
  const result = await sns("ListSubscriptionsByTopic", { TopicArn, ...(NextToken && { NextToken }) }, signal);
  const all = members(result, "Subscriptions").map((member): Subscription => {
    const arn = textOf(member, "SubscriptionArn");
    const [protocol, endpoint] = [textOf(member, "Protocol"), textOf(member, "Endpoint")];
    return { arn: arn.startsWith("arn:") ? arn : undefined, protocol, endpoint };
  });
  return { items: all.filter(({ endpoint }) => endpoint.includes(text)), nextToken: textOf(result, "NextToken") };
}

export async function getSubscription({ arn }: Subscription, signal: AbortSignal): Promise<Attributes> {
  if (!arn) return { PendingConfirmation: "true" };
  return attributesOf(await sns("GetSubscriptionAttributes", { SubscriptionArn: arn }, signal));
}
