// Reads the results of a Query, a Scan or a PartiQL statement, one page at a time.

import { useRef, useState } from "preact/hooks";
import { dynamodb } from "../../../api/request.ts";
import type { Item } from "../../../api/types.ts";
import { useResource } from "../../../ui/hooks.ts";

const PAGE_ITEMS = 50;
const BATCH_REQUESTS_MAX = 10;
/** A batch ends early once its items have this many characters of JSON. */
const BATCH_LENGTH = 500_000;
const PREVIOUS_PAGES_MAX = 1_000;

/** The members of a request that continue an earlier one. */
type Cursor = { ExclusiveStartKey: Item } | { NextToken: string };

export interface ItemsReply {
  Items?: Item[];
  ScannedCount?: number;
  ConsumedCapacity?: { CapacityUnits?: number };
  LastEvaluatedKey?: Item;
  NextToken?: string;
}

/** The result of consecutive requests. It can fill several pages, because a filter's matches are not predictable. */
interface Batch {
  items: Item[];
  /** Undefined for PartiQL, which does not report it. */
  scanned?: number;
  capacityUnits: number;
  next?: Cursor;
  /** Whether the requests ran out before a page was full. */
  isPaused: boolean;
}

async function readBatch(operation: string, request: object, start: Cursor | undefined, signal: AbortSignal) {
  const batch: Batch = { items: [], capacityUnits: 0, next: start, isPaused: false };
  let length = 0;
  for (let sent = 0; sent < BATCH_REQUESTS_MAX; sent++) {
    // The limit counts items before the filter, so it grows while few of them match.
    const paging = { ...batch.next, Limit: PAGE_ITEMS * 3 ** sent, ReturnConsumedCapacity: "TOTAL" };
    const reply = await dynamodb<ItemsReply>(operation, { ...request, ...paging }, { signal });
    const { Items = [], LastEvaluatedKey, NextToken } = reply;
    batch.items = batch.items.concat(Items);
    batch.capacityUnits += reply.ConsumedCapacity?.CapacityUnits ?? 0;
    if (reply.ScannedCount !== undefined) batch.scanned = (batch.scanned ?? 0) + reply.ScannedCount;
    batch.next = NextToken ? { NextToken } : LastEvaluatedKey && { ExclusiveStartKey: LastEvaluatedKey };
    length += JSON.stringify(Items).length;
    if (!batch.next || batch.items.length >= PAGE_ITEMS || length >= BATCH_LENGTH) return batch;
  }
  return { ...batch, isPaused: true };
}

/** A page: the start of its batch, the offset of its first item in the batch, and its number. */
interface Position {
  cursor?: Cursor;
  offset: number;
  page: number;
}

const FIRST: Position = { offset: 0, page: 1 };

/** Tracks the current page of the search that `key` identifies. It is separate from the data, to outlive the list. */
export function usePaging(key: string) {
  const [state, setState] = useState({ key, runs: 0, positions: [FIRST] });
  const positions = state.key === key ? state.positions : [FIRST];
  const position = positions.at(-1) ?? FIRST;
  return {
    position,
    /** Changes whenever another batch is needed. */
    batchKey: JSON.stringify([key, state.runs, position.cursor]),
    /** Reads the first page again. */
    restart: () => setState({ key, runs: state.runs + 1, positions: [FIRST] }),
    advance: (next: Position) =>
      setState({ ...state, key, positions: [...positions.slice(-PREVIOUS_PAGES_MAX), next] }),
    back: positions.length > 1 ? () => setState({ ...state, positions: positions.slice(0, -1) }) : undefined,
  };
}

export type Paging = ReturnType<typeof usePaging>;

export interface ResultPage {
  items: Item[];
  batch: Batch;
  position: Position;
  /** Whether another page is being loaded. This one stays meanwhile, so that its buttons keep the focus. */
  isStale: boolean;
  onPrevious?: () => void;
  onNext?: () => void;
}

/** Loads the current page. An error that `request` throws becomes the resource's error. */
export function useResults(paging: Paging, operation: string, request: () => object) {
  const { position } = paging;
  const resource = useResource(paging.batchKey, (signal) => readBatch(operation, request(), position.cursor, signal));
  const latest = useRef<ResultPage>();
  const batch = resource.data;
  if (batch) {
    const [end, page] = [position.offset + PAGE_ITEMS, position.page + 1];
    const next =
      end < batch.items.length ? { ...position, offset: end } : batch.next && { cursor: batch.next, offset: 0 };
    const onNext = next && (() => paging.advance({ ...next, page }));
    const items = batch.items.slice(position.offset, end);
    latest.current = { items, batch, position, isStale: false, onPrevious: paging.back, onNext };
  } else if (resource.error !== undefined) {
    latest.current = undefined;
  } else if (latest.current) {
    const ignore = (handler?: () => void) => handler && (() => {});
    const { onPrevious, onNext } = latest.current;
    latest.current = { ...latest.current, isStale: true, onPrevious: ignore(onPrevious), onNext: ignore(onNext) };
  }
  return { ...resource, data: latest.current };
}
