// StatorListBucketEvents, which is defined in node/services/object_events/service/src/state/api.rs.

import { decodeXmlError } from "../../../api/query.ts";
import { send } from "../../../api/request.ts";
import type { Backlog } from "../backlog.ts";

export interface Rule {
  id: string;
  /** The ARN of a function, queue or topic. */
  destination: string;
  events: string[];
  /** Both filters are encoded as in a form. */
  prefix: string | null;
  suffix: string | null;
}

export interface Bucket extends Backlog {
  name: string;
  /** "own" is a bucket that Stator stores, whose events come from its writes. */
  source: { type: "poll"; interval_s: number } | { type: "webhook" | "own" | "off" };
  configuration: { rules: Rule[]; sends_to_eventbridge: boolean };
  /** The number of objects in the last complete listing of a polled bucket. */
  objects: number | null;
  /** The reason why the last listing failed. */
  error: string | null;
}

/** Returns the buckets that have event settings, except those whose settings the key may not read. */
export async function listBuckets(signal: AbortSignal): Promise<Bucket[]> {
  const request = { service: "s3", method: "GET", path: "/?stator-events", signal, decodeError: decodeXmlError };
  type Reply = (Bucket & { oldest_age_seconds: number | null })[];
  const buckets: Reply = JSON.parse(new TextDecoder().decode((await send(request)).body));
  return buckets.map((bucket) => ({ ...bucket, oldestAgeSeconds: bucket.oldest_age_seconds ?? undefined }));
}
