import { Fragment } from "preact";
import { useId } from "preact/hooks";
import type { KeySchemaElement } from "../../api/types.ts";
import { dateTime, time, words } from "../../ui/format.ts";
import { Badge } from "../../ui/layout.tsx";
import { attributeOf, formatValue } from "../../ui/values.ts";
import type { Entry, StreamRecord } from "./tail.ts";

const TONES = { INSERT: "success", MODIFY: "info", REMOVE: "danger" } as const;

export function EventBadge({ record }: { record: StreamRecord }) {
  if (record.userIdentity) return <Badge tone="warning">Expired</Badge>;
  return <Badge tone={TONES[record.eventName]}>{words(record.eventName)}</Badge>;
}

/** Formats a key without its attribute names, which would leave no room for the sort key. */
function keyValues({ dynamodb }: StreamRecord, keySchema: KeySchemaElement[]): string {
  const values = keySchema.flatMap(({ AttributeName }) => attributeOf(dynamodb.Keys, AttributeName) ?? []);
  return values.map((value) => formatValue(value, values.length > 1 ? 16 : 40)).join(" · ");
}

interface RecordListProps {
  keySchema: KeySchemaElement[];
  entries: Entry[];
  selected: Entry;
  /** The tail's current number of skips. */
  skips: number;
  hasEarlier: boolean;
  onSelect: (entry: Entry) => void;
}

/** The records as radio buttons, so that the list is one tab stop and the arrow keys move through it. */
export function RecordList({ keySchema, entries, selected, skips, hasEarlier, onSelect }: RecordListProps) {
  const name = useId();
  return (
    <div class="stream-list" role="radiogroup" aria-label="Records">
      {entries.map((entry, index) => (
        <Fragment key={entry.record.eventID}>
          {entry.skips !== (entries[index - 1]?.skips ?? skips) && <p>Records were skipped here to keep up</p>}
          <label>
            <input type="radio" name={name} checked={entry === selected} onChange={() => onSelect(entry)} />
            <EventBadge record={entry.record} />
            <span class="code">{keyValues(entry.record, keySchema)}</span>
            <time class="muted" title={dateTime(entry.createdMs)}>
              {time(entry.createdMs)}
            </time>
          </label>
        </Fragment>
      ))}
      {hasEarlier && <p>Earlier records are not shown</p>}
    </div>
  );
}
