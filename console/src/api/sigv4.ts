// AWS Signature Version 4: https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html
//
// The hashes come from a library, because browsers withhold WebCrypto from pages that are served over plain HTTP.
//
// The signing is ours, because the console stores only derived keys, which expire within two days. @smithy/signature-v4
// and aws4fetch both require the secret key itself, and aws4fetch also requires WebCrypto.

import { hmac } from "@noble/hashes/hmac.js";
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, hexToBytes, utf8ToBytes } from "@noble/hashes/utils.js";

export interface UnsignedRequest {
  method: string;
  url: URL;
  /** The headers to sign, with names in lowercase. `host` and `x-amz-date` are added. */
  headers: Record<string, string>;
  body: Uint8Array;
}

export interface SigningScope {
  accessKeyId: string;
  /** The result of `dateKey` for the day of `time`. */
  dateKey: string;
  time: Date;
  region: string;
  service: string;
}

const mac = (key: Uint8Array, text: string) => hmac(sha256, key, utf8ToBytes(text));
const timestamp = (time: Date) => time.toISOString().replace(/[-:]|\.\d+/g, "");

/** Returns the UTC day of `time` as YYYYMMDD. */
export function day(time: Date): string {
  return timestamp(time).slice(0, 8);
}

/** Derives the key that signs requests on one UTC day, in hexadecimal. It does not reveal the secret. */
export function dateKey(secretAccessKey: string, time: Date): string {
  return bytesToHex(mac(utf8ToBytes(`AWS4${secretAccessKey}`), day(time)));
}

/** Percent-encodes everything but RFC 3986's unreserved characters. */
export function uriEncode(text: string): string {
  return encodeURIComponent(text).replace(/[!'()*]/g, (mark) => `%${mark.charCodeAt(0).toString(16).toUpperCase()}`);
}

function compare(left: string, right: string): number {
  return Number(left > right) - Number(left < right);
}

/** Returns the request's headers together with `x-amz-date` and `authorization`. */
export function sign({ method, url, headers, body }: UnsignedRequest, scope: SigningScope): Record<string, string> {
  const sent = { ...headers, "x-amz-date": timestamp(scope.time) };
  const signed = Object.entries({ ...sent, host: url.host }).sort(([left], [right]) => compare(left, right));
  const names = signed.map(([name]) => name).join(";");
  const query = [...url.searchParams].map(([name, value]) => [uriEncode(name), uriEncode(value)] as const);
  query.sort((left, right) => compare(left[0], right[0]) || compare(left[1], right[1]));
  const canonical = [
    method,
    // All services but S3 encode the path a second time.
    url.pathname.split("/").map(uriEncode).join("/"),
    query.map((pair) => pair.join("=")).join("&"),
    signed.map(([name, value]) => `${name}:${value.trim().replace(/ +/g, " ")}\n`).join(""),
    names,
    bytesToHex(sha256(body)),
  ].join("\n");
  const steps = [scope.region, scope.service, "aws4_request"];
  const credential = [day(scope.time), ...steps].join("/");
  const text = ["AWS4-HMAC-SHA256", sent["x-amz-date"], credential, bytesToHex(sha256(utf8ToBytes(canonical)))];
  const signature = bytesToHex(mac(steps.reduce(mac, hexToBytes(scope.dateKey)), text.join("\n")));
  const fields = [`Credential=${scope.accessKeyId}/${credential}`, `SignedHeaders=${names}`, `Signature=${signature}`];
  return { ...sent, authorization: `AWS4-HMAC-SHA256 ${fields.join(", ")}` };
}
