import { dateTime } from "../../ui/format.ts";

const LENGTH_MAX = 255;

/** Suggests a name for a copy of a table at a time: "orders-20260301-140509". */
export function suggestName(table: string, ms: number): string {
  const suffix = `-${dateTime(ms).replace(/[-:]/g, "").replace(" ", "-")}`;
  return table.slice(0, LENGTH_MAX - suffix.length) + suffix;
}
