// The addresses of the pages, and the paths of S3's requests. A page has the key in its query, where any text is safe.

import { encodeQuery, uriEncode } from "../../api/sigv4.ts";

export const folderPath = (bucket: string, prefix = "") =>
  `/buckets/${bucket}/objects${prefix && `?${encodeQuery({ prefix })}`}`;
export const objectPath = (bucket: string, key: string) => `/buckets/${bucket}/object?${encodeQuery({ key })}`;

/** "a/b/c.txt" → "a/b/". */
export const folderOf = (key: string) => key.slice(0, key.lastIndexOf("/") + 1);

/** Returns the links to a bucket and to each folder of `prefix`, as pairs of path and text. */
export function folderLinks(bucket: string, prefix: string): [string, string][] {
  const folders = [...prefix.matchAll(/([^/]*)\//g)].map((match): [string, string] => [
    folderPath(bucket, prefix.slice(0, match.index + match[0].length)),
    match[1] || "(no name)",
  ]);
  return [[folderPath(bucket), bucket], ...folders];
}

/** Returns the encoded path of a bucket or object. Throws if a browser would send it to another resource. */
export function resourcePath(bucket: string, key?: string): string {
  if (key === "") throw new Error("The address names no object.");
  const segments = [bucket, ...(key?.split("/") ?? [])];
  if (segments.some((segment) => segment === "." || segment === "..")) {
    throw new Error("Browsers remove `.` and `..` from a path, so the console cannot reach this key. Use `aws s3api`.");
  }
  return `/${segments.map(uriEncode).join("/")}`;
}
