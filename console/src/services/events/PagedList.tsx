import { RefreshCw, SearchX } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { isDenied } from "../../api/errors.ts";
import { Button, TextField } from "../../ui/controls.tsx";
import { counted } from "../../ui/format.ts";
import { isTemporary, pause, useQueryParameter, useResource } from "../../ui/hooks.ts";
import { Badge, type Column, DataTable, Pager } from "../../ui/layout.tsx";
import { Empty, ErrorNotice, Loaded } from "../../ui/states.tsx";
import { isNotFound } from "./common.tsx";
import { type Batch, type Cursor, readPage } from "./pages.ts";

/** Browsers open six connections to a host. The other two stay free for the user's next click. */
const CONCURRENT_REQUESTS = 4;
const POLL_MS = 5_000;
/** The delay before a filtered list is read, so that typing does not send requests for each letter. */
const DEBOUNCE_MS = 200;

/** A row has neither details nor an error until its first request has ended. */
export interface Row<Item, Details> {
  item: Item;
  details?: Details;
  error?: unknown;
}

/** The requests of a list. */
export interface ListSource<Item, Details> {
  label: string;
  /** The singular, in lowercase. */
  noun: string;
  /** The label of the filter, which `list` receives as `filter`. */
  filterLabel: string;
  /** The advice if nothing matches. By default, it says that the filter is case-sensitive. */
  filterHint?: string;
  list: (filter: string, token: string | undefined, signal: AbortSignal) => Promise<Batch<Item>>;
  /** The most calls of `list` for one page. */
  requestsMax: number;
  keyOf: (item: Item) => string;
  /** It is called only for the rows of the current page. */
  describe: (item: Item, signal: AbortSignal) => Promise<Details>;
  /** Returns whether a poll must describe the row again. */
  isStale: (details: Details) => boolean;
}

interface PagedListProps<Item, Details> {
  source: ListSource<Item, Details>;
  columns: Column<Row<Item, Details>>[];
  /** Identifies the list, if `source` can change. Another list starts at its first page. */
  scope?: string;
  /** Increment it to read the current page again. */
  version?: number;
  /** Further fields before the filter. */
  toolbar?: ComponentChildren;
  empty: ComponentChildren;
}

/** Returns the start of each page after the first, up to the current one. They are valid only for one list. */
function useCursors(listKey: string) {
  const [state, setState] = useState({ listKey, cursors: [] as Cursor[] });
  if (state.listKey !== listKey) setState({ listKey, cursors: [] });
  return [
    state.listKey === listKey ? state.cursors : [],
    (cursors: Cursor[]) => setState({ listKey, cursors }),
  ] as const;
}

/** Shows one page of a list, and loads the details of its rows. */
export function PagedList<Item, Details>(props: PagedListProps<Item, Details>) {
  const { source, columns, scope, version, toolbar, empty } = props;
  const [filter, setFilter] = useQueryParameter("filter");
  const listKey = JSON.stringify([scope, filter]);
  const [cursors, setCursors] = useCursors(listKey);
  const load = async (signal: AbortSignal, previous?: { serial: number }) => {
    if (filter) await pause(DEBOUNCE_MS, signal);
    const list = (token?: string) => source.list(filter.trim(), token, signal);
    const page = await readPage(list, cursors.at(-1) ?? { skip: 0 }, source.requestsMax);
    return { ...page, serial: (previous?.serial ?? 0) + 1 };
  };
  const key = JSON.stringify([listKey, cursors.at(-1)]);
  const page = useResource<Awaited<ReturnType<typeof load>>>(key, load);
  useEffect(() => {
    if (version) page.reload();
  }, [version, page.reload]);
  const noMatch = (
    <Empty
      icon={SearchX}
      title={`No ${source.noun} matches`}
      action={<Button onClick={() => setFilter("")}>Clear filter</Button>}
    >
      {source.filterHint ?? "The filter is case-sensitive."}
    </Empty>
  );
  return (
    <>
      <div class="row no-wrap events-toolbar">
        {toolbar}
        <TextField
          type="search"
          label={source.filterLabel}
          placeholder={source.filterLabel}
          isLabelHidden
          value={filter}
          onChange={setFilter}
        />
        <Button icon={RefreshCw} aria-label="Refresh" onClick={page.reload} />
      </div>
      <Loaded resource={page} label={`Loading ${source.noun}s`}>
        {({ items, next, serial }) => {
          const isOnlyPage = cursors.length === 0 && !next;
          if (items.length === 0 && isOnlyPage) return filter ? noMatch : empty;
          return (
            <>
              <Rows {...{ source, columns, items }} pageKey={`${key}/${serial}`} />
              <Pager
                onPrevious={cursors.length > 0 ? () => setCursors(cursors.slice(0, -1)) : undefined}
                onNext={next && (() => setCursors([...cursors, next]))}
              >
                {counted(items.length, source.noun)}
                {!isOnlyPage && ` on page ${cursors.length + 1}`}
              </Pager>
            </>
          );
        }}
      </Loaded>
    </>
  );
}

/** Describes the rows that are new or stale. A denied request is not repeated, because each is an audit event. */
export async function describeRows<Item, Details>(
  source: Pick<ListSource<Item, Details>, "describe" | "isStale">,
  previous: Row<Item, Details>[],
  signal: AbortSignal,
) {
  const rows = [...previous];
  // The workers share one iterator, so each row is described once.
  const queue = previous.entries();
  const work = async () => {
    for (const [position, { item, details, error }] of queue) {
      const isNeeded = details ? source.isStale(details) : error === undefined || isTemporary(error);
      if (signal.aborted || !isNeeded) continue;
      try {
        rows[position] = { item, details: await source.describe(item, signal) };
      } catch (error) {
        rows[position] = { item, error };
      }
    }
  };
  await Promise.all(Array.from({ length: CONCURRENT_REQUESTS }, work));
  return rows;
}

/** Returns the first error of the rows, except those of rows that were deleted meanwhile. */
export function firstError(rows: Row<unknown, unknown>[]): unknown {
  return rows.find(({ error }) => error !== undefined && !isNotFound(error))?.error;
}

function Rows<Item, Details>(
  props: Pick<PagedListProps<Item, Details>, "source" | "columns"> & { items: Item[]; pageKey: string },
) {
  const { source, columns, items, pageKey } = props;
  const initial = items.map((item): Row<Item, Details> => ({ item }));
  const { data: rows = initial } = useResource<Row<Item, Details>[]>(
    pageKey,
    (signal, previous = initial) => describeRows(source, previous, signal),
    POLL_MS,
  );
  return (
    <>
      <DataTable label={source.label} columns={columns} rows={rows} rowKey={({ item }) => source.keyOf(item)} />
      <ErrorNotice error={firstError(rows)} />
    </>
  );
}

/** The members of a `ListSource` whose list operation returns everything that the rows show. */
export const WITHOUT_DETAILS = { describe: async () => true, isStale: () => false };

/** Returns the members of a `ListSource` whose list operation returns all items at once, and has no filter. */
export function filteredByName<Item>(
  listAll: (signal: AbortSignal) => Promise<Item[]>,
  nameOf: (item: Item) => string,
) {
  const list: ListSource<Item, unknown>["list"] = async (text, _, signal) => ({
    items: (await listAll(signal)).filter((item) => nameOf(item).includes(text)),
  });
  return { filterLabel: "Name contains", list, requestsMax: 1, keyOf: nameOf };
}

/** Returns a cell that is empty until the row has details. */
export function detail<Details>(cell: (details: Details) => ComponentChildren) {
  return ({ details }: Row<unknown, Details>) => details && cell(details);
}

/** Like `detail`, but the cell shows why the details are missing. Use it for one column of a list. */
export function detailOrStatus<Details>(cell: (details: Details) => ComponentChildren) {
  return ({ details, error }: Row<unknown, Details>) => {
    if (details) return cell(details);
    if (error === undefined) return <span class="muted">Loading…</span>;
    if (isNotFound(error)) return <Badge>Deleted</Badge>;
    return <Badge tone="warning">{isDenied(error) ? "Access denied" : "Unknown"}</Badge>;
  };
}
