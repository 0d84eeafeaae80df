// Derives the state of partitions from DescribeCluster's replies.

import type { Partition } from "../../generated/stator/admin_pb.ts";

const TOKENS = 2 ** 64;
/** How long a finished change stays highlighted. */
const HIGHLIGHT_MS = 30_000;

type Range = Pick<Partition, "firstToken" | "lastToken">;
type Placement = Range & Pick<Partition, "id" | "tableId" | "table"> & { voters: bigint[] };

/** A split, merge or move that has finished. */
export interface FinishedChange {
  kind: "split" | "merge" | "move";
  table: string;
  sources: bigint[];
  /** The resulting partitions. A move keeps the id. */
  successors: bigint[];
  /** The nodes that have gained a replica in a move. */
  toNodes: bigint[];
  atMs: number;
}

/** Returns the start and the end of a token range, as fractions of all tokens. */
export function tokenFractions({ firstToken, lastToken }: Range): [number, number] {
  return [Number(firstToken) / TOKENS, Number(lastToken + 1n) / TOKENS];
}

/** [0.25, 0.5] → "25–50%". */
export function formatFractions(fractions: [number, number]): string {
  return `${fractions.map((fraction) => Number((100 * fraction).toFixed(2))).join("–")}%`;
}

const overlaps = (left: Placement, right: Placement) =>
  left.tableId === right.tableId && left.firstToken <= right.lastToken && right.firstToken <= left.lastToken;
const exceeds = (left: Range, right: Range) => left.firstToken < right.firstToken || left.lastToken > right.lastToken;

/**
 * Returns the recent changes, newest first: those between two versions of a page of partitions, and those of `earlier`
 * that are still highlighted. The nodes list only unfinished changes, and most take less time than one poll.
 */
export function finishedChanges(before: Placement[], after: Placement[], earlier: FinishedChange[], atMs: number) {
  const found: FinishedChange[] = [];
  const add = (kind: FinishedChange["kind"], sources: Placement[], successors: Placement[], toNodes: bigint[] = []) => {
    const ids = (partitions: Placement[]) => partitions.map(({ id }) => id);
    found.push({
      kind,
      table: sources[0]?.table ?? "",
      sources: ids(sources),
      successors: ids(successors),
      toNodes,
      atMs,
    });
  };
  for (const old of before) {
    const successors = after.filter((partition) => overlaps(partition, old) && exceeds(old, partition));
    if (successors.length > 0) add("split", [old], successors);
  }
  for (const partition of after) {
    const sources = before.filter((old) => overlaps(partition, old) && exceeds(partition, old));
    if (sources.length > 0) add("merge", sources, [partition]);
    const old = before.find(({ id }) => id === partition.id);
    const toNodes = partition.voters.filter((node) => old && !old.voters.includes(node));
    if (toNodes.length > 0) add("move", [partition], [partition], toNodes);
  }
  return [...found, ...earlier.filter((change) => atMs - change.atMs < HIGHLIGHT_MS)];
}
