// Formats numbers and times for display. Times are milliseconds since 1970, and are shown in the browser's time zone.

type Numeric = number | bigint;

const significant = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const pad = (value: number) => String(value).padStart(2, "0");

/** 1234567 → "1,234,567". */
export function count(value: Numeric): string {
  return value.toLocaleString("en");
}

/** (1, "item") → "1 item", (2, "index", "indexes") → "2 indexes". */
export function counted(value: Numeric, singular: string, plural = `${singular}s`): string {
  return `${count(value)} ${Number(value) === 1 ? singular : plural}`;
}

/** Rounds to three significant digits: 0.04567 → "0.0457", 12345 → "12,300". */
export function rounded(value: number): string {
  return significant.format(value);
}

/** 1536 → "1.5 KB". A KB is 1,024 bytes, as in DynamoDB's limits. */
export function bytes(value: Numeric): string {
  const units = ["B", "KB", "MB", "GB", "TB"];
  const exponent = Math.min(Math.floor(Math.log2(Math.max(Number(value), 1)) / 10), units.length - 1);
  return `${exponent === 0 ? count(value) : rounded(Number(value) / 1024 ** exponent)} ${units[exponent]}`;
}

/** Formats milliseconds: 0.25 → "0.25 ms", 1500 → "1.5 s", 3_900_000 → "1 h 5 min". */
export function duration(value: Numeric): string {
  const ms = Number(value);
  if (ms < 1_000) return `${rounded(ms)} ms`;
  if (ms < 60_000) return `${Number((ms / 1_000).toFixed(1))} s`;
  const pair = (large: number, largeUnit: string, small: number, smallUnit: string) => {
    const rest = Math.floor((ms % large) / small);
    return `${Math.floor(ms / large)} ${largeUnit}${rest ? ` ${rest} ${smallUnit}` : ""}`;
  };
  if (ms < 3_600_000) return pair(60_000, "min", 1_000, "s");
  return ms < 86_400_000 ? pair(3_600_000, "h", 60_000, "min") : pair(86_400_000, "d", 3_600_000, "h");
}

/** "14:05:09". */
export function time(ms: Numeric): string {
  const date = new Date(Number(ms));
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(pad).join(":");
}

/** "2026-03-01 14:05:09". */
export function dateTime(ms: Numeric): string {
  const date = new Date(Number(ms));
  return `${date.getFullYear()}-${pad(date.getMonth() + 1)}-${pad(date.getDate())} ${time(ms)}`;
}

/** Turns one of AWS's constants into words: "NEW_AND_OLD_IMAGES" → "New and old images". */
export function words(constant: string): string {
  return constant.charAt(0) + constant.slice(1).toLowerCase().replaceAll("_", " ");
}
