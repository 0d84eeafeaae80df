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
  /** A `Blob` is not hashed, so that it need not fit in memory. Only S3 accepts that. */
  body: Uint8Array | Blob;
}

export interface SigningScope {
  accessKeyId: string;
  /** The result of `dateKey` for the day of `time`. */
  dateKey: string;
  time: Date;
  region: string;
  service: string;
}

const ALGORITHM = "AWS4-HMAC-SHA256";
const UNSIGNED_PAYLOAD = "UNSIGNED-PAYLOAD";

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

/** Encodes a query or a form. Unlike `URLSearchParams`, it writes a space as "%20". */
export function encodeQuery(parameters: Record<string, string>): string {
  const pairs = Object.entries(parameters);
  return pairs.map((pair) => pair.map(uriEncode).join("=")).join("&");
}

function compare(left: string, right: string): number {
  return Number(left > right) - Number(left < right);
}

const stepsOf = (scope: SigningScope) => [scope.region, scope.service, "aws4_request"];
const credentialOf = (scope: SigningScope) => [day(scope.time), ...stepsOf(scope)].join("/");

/** Returns the signature, and the names of the signed headers. */
function signatureOf(method: string, url: URL, headers: object, payloadHash: string, scope: SigningScope) {
  const signed = Object.entries({ ...headers, host: url.host }).sort(([left], [right]) => compare(left, right));
  const names = signed.map(([name]) => name).join(";");
  const query = [...url.searchParams].map(([name, value]) => [uriEncode(name), uriEncode(value)] as const);
  query.sort((left, right) => compare(left[0], right[0]) || compare(left[1], right[1]));
  const canonical = [
    method,
    // All services but S3 encode the path a second time.
    scope.service === "s3" ? url.pathname : url.pathname.split("/").map(uriEncode).join("/"),
    query.map((pair) => pair.join("=")).join("&"),
    signed.map(([name, value]) => `${name}:${value.trim().replace(/ +/g, " ")}\n`).join(""),
    names,
    payloadHash,
  ].join("\n");
  const text = [ALGORITHM, timestamp(scope.time), credentialOf(scope), bytesToHex(sha256(utf8ToBytes(canonical)))];
  return { signature: bytesToHex(mac(stepsOf(scope).reduce(mac, hexToBytes(scope.dateKey)), text.join("\n"))), names };
}

/** Returns the request's headers together with `x-amz-date` and `authorization`, and for S3 the body's hash. */
export function sign({ method, url, headers, body }: UnsignedRequest, scope: SigningScope): Record<string, string> {
  const payloadHash = body instanceof Blob ? UNSIGNED_PAYLOAD : bytesToHex(sha256(body));
  const sent = {
    ...headers,
    ...(scope.service === "s3" && { "x-amz-content-sha256": payloadHash }),
    "x-amz-date": timestamp(scope.time),
  };
  const { signature, names } = signatureOf(method, url, sent, payloadHash, scope);
  const credential = `${scope.accessKeyId}/${credentialOf(scope)}`;
  const fields = [`Credential=${credential}`, `SignedHeaders=${names}`, `Signature=${signature}`];
  return { ...sent, authorization: `${ALGORITHM} ${fields.join(", ")}` };
}

/** Returns a URL with which anyone can send one GET request to S3, for `seconds`. */
export function presign(url: URL, seconds: number, scope: SigningScope & { sessionToken?: string }): string {
  const signed = new URL(url);
  signed.search = encodeQuery({
    ...Object.fromEntries(url.searchParams),
    "X-Amz-Algorithm": ALGORITHM,
    "X-Amz-Credential": `${scope.accessKeyId}/${credentialOf(scope)}`,
    "X-Amz-Date": timestamp(scope.time),
    "X-Amz-Expires": String(seconds),
    "X-Amz-SignedHeaders": "host",
    ...(scope.sessionToken && { "X-Amz-Security-Token": scope.sessionToken }),
  });
  return `${signed}&X-Amz-Signature=${signatureOf("GET", signed, {}, UNSIGNED_PAYLOAD, scope).signature}`;
}
