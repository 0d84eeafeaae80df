import { useState } from "preact/hooks";
import { dynamodb } from "../../api/request.ts";
import { now } from "../../api/session.ts";
import { useQueryParameter, useResource } from "../../ui/hooks.ts";
import { DAY, HOUR, SECOND } from "./times.ts";

const PAGE_SIZE = 50;
const CREATING_POLL_MS = 2_000;

/** The choices of the filter by age: the value in the URL, the text, and the age. */
export const AGES = [
  ["", "At any time", undefined],
  ["hour", "In the last hour", HOUR],
  ["day", "In the last day", DAY],
  ["week", "In the last week", 7 * DAY],
] as const;

/** Times are seconds since 1970. */
export interface BackupSummary {
  BackupArn: string;
  BackupName: string;
  /** A backup that has failed is listed as DELETED. */
  BackupStatus: "CREATING" | "AVAILABLE" | "DELETED";
  /** SYSTEM is the last backup of a deleted table. */
  BackupType: "USER" | "SYSTEM";
  BackupCreationDateTime: number;
  BackupExpiryDateTime?: number;
  BackupSizeBytes: number;
  TableName: string;
  TableId: string;
}

interface ListBackupsReply {
  BackupSummaries: BackupSummary[];
  LastEvaluatedBackupArn?: string;
}

export type Backups = ReturnType<typeof useBackups>;

/** Lists backups one page at a time. ListBackups returns the oldest first, so a filter by age leads to recent ones. */
export function useBackups(filter: { TableName?: string; BackupType: "ALL" | "SYSTEM" }) {
  const [age, setAge] = useQueryParameter("created");
  const key = JSON.stringify([filter, age]);
  // `starts` has the ExclusiveStartBackupArn of each page after the first, up to the current one.
  const [paging, setPaging] = useState({ key, starts: [] as string[] });
  const starts = paging.key === key ? paging.starts : [];
  const load = (signal: AbortSignal) => {
    const ageMs = AGES.find(([value]) => value === age)?.[2];
    const since = ageMs && Math.floor((now() - ageMs) / SECOND);
    const request = { ...filter, Limit: PAGE_SIZE, TimeRangeLowerBound: since, ExclusiveStartBackupArn: starts.at(-1) };
    return dynamodb<ListBackupsReply>("ListBackups", request, { signal });
  };
  const resource = useResource(key + starts.at(-1), load, ({ BackupSummaries }) =>
    BackupSummaries.some((backup) => backup.BackupStatus === "CREATING") ? CREATING_POLL_MS : undefined,
  );
  const next = resource.data?.LastEvaluatedBackupArn;
  return {
    resource,
    age,
    setAge,
    page: starts.length + 1,
    onPrevious: starts.length > 0 ? () => setPaging({ key, starts: starts.slice(0, -1) }) : undefined,
    onNext: next ? () => setPaging({ key, starts: [...starts, next] }) : undefined,
  };
}
