// Polls the cluster's status with the page of partitions that the URL selects.

import { useRef } from "preact/hooks";
import { useSearchParams } from "wouter-preact";
import { clusterPollMs, describeCluster } from "../../api/cluster.ts";
import { now } from "../../api/session.ts";
import { Replica_Role, type StatusReply } from "../../generated/stator/admin_pb.ts";
import type { DescribeClusterReply } from "../../generated/stator/console_pb.ts";
import { type Resource, useResource } from "../../ui/hooks.ts";
import { type FinishedChange, finishedChanges } from "./partitions.ts";

/** This many partitions fit side by side on a laptop's screen. */
export const PAGE_SIZE = 48;
const POLL_MS = 2_000;
/** A node reuses its status for up to ten seconds, so a change may take this long to appear. */
const CHANGE_DELAY_MS = 12_000;

export interface Filter {
  /** Empty for all tables. */
  table: string;
  /** 0 for all nodes. */
  node: bigint;
  /** The first page is 1. */
  page: number;
}

export interface Overview {
  reply: DescribeClusterReply;
  status: StatusReply;
  /** The filter with which `reply` was requested. */
  filter: Filter;
  finished: FinishedChange[];
}

/** Parses a number from the URL. Returns 0 if it is missing or invalid. */
export function parseNumber(text: string | null): bigint {
  return /^\d{1,7}$/.test(text ?? "") ? BigInt(text ?? 0) : 0n;
}

/** Returns the filter in the URL, and a function that changes it. A change returns to the first page by default. */
export function useFilter(): [Filter, (change: Partial<Filter>) => void] {
  const [parameters, setParameters] = useSearchParams();
  const filter = {
    table: parameters.get("table") ?? "",
    node: parseNumber(parameters.get("node")),
    page: Number(parseNumber(parameters.get("page"))) || 1,
  };
  const update = (change: Partial<Filter>) => {
    const { table, node, page } = { ...filter, page: 1, ...change };
    const next = new URLSearchParams(location.search);
    for (const [name, value] of Object.entries({ table, node, page: page > 1 && page, partition: "" })) {
      if (value) next.set(name, String(value));
      else next.delete(name);
    }
    setParameters(next, { replace: true });
  };
  return [filter, update];
}

function placements(status?: StatusReply) {
  return (status?.partitions ?? []).map((partition) => {
    const voters = partition.replicas.filter(({ role }) => role !== Replica_Role.LEARNER);
    return { ...partition, voters: voters.map(({ node }) => node) };
  });
}

export function useOverview(): Resource<Overview> {
  const [filter] = useFilter();
  const { table, node, page } = filter;
  const load = async (signal: AbortSignal, previous?: Overview): Promise<Overview> => {
    const reply = await describeCluster({ table, node, offset: (page - 1) * PAGE_SIZE, limit: PAGE_SIZE }, signal);
    const { status } = reply;
    if (!status) throw new Error("The node's reply has no status. Reload the page.");
    const finished = finishedChanges(placements(previous?.status), placements(status), previous?.finished ?? [], now());
    return { reply, status, filter, finished };
  };
  const reloadedMs = useRef(0);
  const resource = useResource([table, node, page].join("/"), load, ({ reply }) =>
    now() - reloadedMs.current < CHANGE_DELAY_MS ? POLL_MS : clusterPollMs(POLL_MS)(reply),
  );
  const reload = () => {
    reloadedMs.current = now();
    resource.reload();
  };
  // Keep the old page until the new one arrives, so that the filter's controls keep the focus.
  const latest = useRef<Overview>();
  latest.current = resource.data ?? latest.current;
  return { ...resource, data: latest.current, reload };
}
