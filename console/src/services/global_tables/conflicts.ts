import { admin } from "../../api/admin.ts";
import type { Item } from "../../api/types.ts";
import {
  type Conflict,
  ListConflictsReplySchema,
  type ListConflictsRequest,
  ListConflictsRequestSchema,
} from "../../generated/stator/admin_pb.ts";

export const CONFLICTS_MAX = 200;
/** Bounds the replies, of about 256 KB each, that one poll or one search for a lost item reads. */
const REPLIES_MAX = 100;

type Position = ListConflictsRequest["position"];

export interface ListedConflict {
  id: string;
  conflict: Conflict;
  /** A position before the conflict, from which to search for its lost item. */
  position: Position;
}

export interface ConflictList {
  /** The latest `CONFLICTS_MAX` conflicts, newest first. */
  conflicts: ListedConflict[];
  position: Position;
  unresponsiveNodes: bigint[];
}

const idOf = ({ key, lost }: Conflict) => `${lost?.writtenMs} ${lost?.region} ${key}`;

/** Yields each reply after the position, together with the position of its request. */
async function* replies(table: string, start: Position, withItems: boolean, signal: AbortSignal) {
  let position = start;
  for (let count = 0; count < REPLIES_MAX; count++) {
    const request = { table, position, withItems };
    const reply = await admin([ListConflictsRequestSchema, ListConflictsReplySchema], request, { signal });
    yield { reply, position };
    if (!reply.hasMore) return;
    position = reply.position;
  }
}

/** Adds the conflicts that are newer than those in `previous`. */
export async function listConflicts(table: string, signal: AbortSignal, previous?: ConflictList) {
  let list: ConflictList = previous ?? { conflicts: [], position: {}, unresponsiveNodes: [] };
  for await (const { reply, position } of replies(table, list.position, false, signal)) {
    const added = reply.conflicts.map((conflict) => ({ id: idOf(conflict), conflict, position })).reverse();
    // Several nodes may report a write that was retried.
    const unique = new Map([...added, ...list.conflicts].map((listed) => [listed.id, listed]));
    const conflicts = [...unique.values()].slice(0, CONFLICTS_MAX);
    list = { conflicts, position: reply.position, unresponsiveNodes: reply.unresponsiveNodes };
  }
  return list;
}

/** Returns the item that the losing write had, or null if that write was a delete. */
export async function findLostItem(table: string, listed: ListedConflict, signal: AbortSignal): Promise<Item | null> {
  for await (const { reply } of replies(table, listed.position, true, signal)) {
    const json = reply.conflicts.find((conflict) => idOf(conflict) === listed.id)?.lostItem;
    if (json) return JSON.parse(json);
  }
  throw new Error("No responding node has this item. Nodes keep only their latest conflicts, until they restart.");
}
