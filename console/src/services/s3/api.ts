// S3's operations, path-style: https://docs.aws.amazon.com/AmazonS3/latest/API/

import { ApiError, hasCode } from "../../api/errors.ts";
import { decodeXmlError } from "../../api/query.ts";
import { type HttpRequest, presignedUrl, send } from "../../api/request.ts";
import { config } from "../../api/session.ts";
import { encodeQuery } from "../../api/sigv4.ts";
import { childrenNamed, members, parseXml, textOf, type XmlElement } from "../../api/xml.ts";
import { type Batch, PAGE_SIZE } from "../events/pages.ts";
import { resourcePath } from "./paths.ts";

/** S3's limit for one PutObject. */
export const UPLOAD_BYTES_MAX = 5 * 2 ** 30;
const UPLOAD_TIMEOUT_MIN_MS = 60_000;
/** The slowest upload that does not time out: 50 KB/s. */
const UPLOAD_BYTES_PER_MS_MIN = 50;
/** Short, because the browser keeps the URL in its list of downloads. A download that has started continues. */
const DOWNLOAD_URL_SECONDS = 60;

export interface Bucket {
  name: string;
  createdMs: number;
}

/** An object, or a folder, which has only a key. */
export interface Entry {
  key: string;
  object?: { bytes: number; modifiedMs: number };
}

export interface CorsRule {
  origins: string[];
  methods: string[];
  headers: string[];
  exposedHeaders: string[];
  maxAgeSeconds: string;
}

function call(method: string, path: string, request: Partial<HttpRequest> = {}) {
  return send({ service: "s3", method, path, decodeError: decodeXmlError, ...request });
}

async function getText(path: string, signal: AbortSignal) {
  return new TextDecoder().decode((await call("GET", path, { signal })).body);
}

export async function listBuckets(signal: AbortSignal): Promise<Bucket[]> {
  return members(parseXml(await getText("/", signal)), "Buckets").map((bucket) => ({
    name: textOf(bucket, "Name"),
    createdMs: Date.parse(textOf(bucket, "CreationDate")),
  }));
}

export function createBucket(bucket: string) {
  const location = `<LocationConstraint>${config.region}</LocationConstraint>`;
  // S3 takes no location in us-east-1, and requires it elsewhere.
  const body =
    config.region === "us-east-1" ? "" : `<CreateBucketConfiguration>${location}</CreateBucketConfiguration>`;
  return call("PUT", resourcePath(bucket), { body });
}

export const deleteBucket = (bucket: string) => call("DELETE", resourcePath(bucket));

/** Lists the objects and folders directly below `prefix`, with the folders first. */
export async function listEntries(
  bucket: string,
  prefix: string,
  token: string | undefined,
  signal: AbortSignal,
): Promise<Batch<Entry>> {
  const query = encodeQuery({
    "list-type": "2",
    delimiter: "/",
    // XML cannot hold every character of a key.
    "encoding-type": "url",
    "max-keys": String(PAGE_SIZE),
    prefix,
    ...(token && { "continuation-token": token }),
  });
  const result = parseXml(await getText(`${resourcePath(bucket)}?${query}`, signal));
  const decoded = (entry: XmlElement, name: string) => decodeURIComponent(textOf(entry, name).replaceAll("+", " "));
  const folders = childrenNamed(result, "CommonPrefixes").map((folder) => ({ key: decoded(folder, "Prefix") }));
  const objects = childrenNamed(result, "Contents").map((entry) => ({
    key: decoded(entry, "Key"),
    object: { bytes: Number(textOf(entry, "Size")), modifiedMs: Date.parse(textOf(entry, "LastModified")) },
  }));
  return { items: [...folders, ...objects], nextToken: textOf(result, "NextContinuationToken") };
}

/** Returns the text of a bucket's setting, or "" if the request fails with `unsetCode`. */
async function getSetting(bucket: string, name: string, unsetCode: string, signal: AbortSignal) {
  try {
    return await getText(`${resourcePath(bucket)}?${name}`, signal);
  } catch (error) {
    if (hasCode(error, unsetCode)) return "";
    throw error;
  }
}

/** Returns "" if the bucket has no policy. */
export const getPolicy = (bucket: string, signal: AbortSignal) =>
  getSetting(bucket, "policy", "NoSuchBucketPolicy", signal);

export async function getCorsRules(bucket: string, signal: AbortSignal): Promise<CorsRule[]> {
  const xml = await getSetting(bucket, "cors", "NoSuchCORSConfiguration", signal);
  const texts = (rule: XmlElement, name: string) => childrenNamed(rule, name).map(({ text }) => text);
  return childrenNamed(xml ? parseXml(xml) : undefined, "CORSRule").map((rule) => ({
    origins: texts(rule, "AllowedOrigin"),
    methods: texts(rule, "AllowedMethod"),
    headers: texts(rule, "AllowedHeader"),
    exposedHeaders: texts(rule, "ExposeHeader"),
    maxAgeSeconds: textOf(rule, "MaxAgeSeconds"),
  }));
}

/** Returns the object's headers. */
export async function headObject(bucket: string, key: string, signal?: AbortSignal): Promise<Headers> {
  // The response to HEAD has no body that could name the error.
  const decodeError: typeof decodeXmlError = (status, headers, text) => {
    if (status === 404) return new ApiError("NoSuchKey", "The object does not exist.", status);
    if (status === 403) return new ApiError("AccessDenied", "Reading this object needs `s3:GetObject`.", status);
    return decodeXmlError(status, headers, text);
  };
  return (await call("HEAD", resourcePath(bucket, key), { signal, decodeError })).headers;
}

/** Returns pairs of key and value. */
export async function getObjectTags(bucket: string, key: string, signal: AbortSignal): Promise<[string, string][]> {
  const result = parseXml(await getText(`${resourcePath(bucket, key)}?tagging`, signal));
  return members(result, "TagSet").map((tag) => [textOf(tag, "Key"), textOf(tag, "Value")]);
}

/** Without `mayReplace`, it fails with PreconditionFailed if the key has an object. */
export function putObject(bucket: string, key: string, file: File, mayReplace: boolean, signal: AbortSignal) {
  const headers = {
    "content-type": file.type || "application/octet-stream",
    ...(!mayReplace && { "if-none-match": "*" }),
  };
  const timeoutMs = UPLOAD_TIMEOUT_MIN_MS + Math.ceil(file.size / UPLOAD_BYTES_PER_MS_MIN);
  return call("PUT", resourcePath(bucket, key), { headers, body: file, timeoutMs, signal });
}

export const deleteObject = (bucket: string, key: string) => call("DELETE", resourcePath(bucket, key));

/** Returns a URL from which the browser saves the stored bytes, without displaying or decompressing them. */
export function downloadUrl(bucket: string, key: string): string {
  const query = encodeQuery({
    "response-content-disposition": "attachment",
    "response-content-type": "application/octet-stream",
    "response-content-encoding": "identity",
    "response-cache-control": "no-store",
  });
  return presignedUrl(`${resourcePath(bucket, key)}?${query}`, DOWNLOAD_URL_SECONDS);
}
