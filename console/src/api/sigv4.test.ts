import assert from "node:assert/strict";
import { test } from "node:test";
import { dateKey, presign, sign } from "./sigv4.ts";

const time = new Date("2026-03-01T23:59:58.700Z");
const scope = { accessKeyId: "AKIDEXAMPLE", dateKey: dateKey("example/secret+1", time), time, region: "eu-west-1" };

// The expected signatures are those that botocore computes for the same requests.
test("sign matches botocore for a JSON request with a body outside ASCII", () => {
  const headers = { "x-amz-target": "DynamoDB_20120810.GetItem", "content-type": "application/x-amz-json-1.0" };
  const body = new TextEncoder().encode('{"TableName":"größe"}');
  const request = { method: "POST", url: new URL("http://db.example:8000/"), headers, body };
  assert.equal(
    sign(request, { ...scope, service: "dynamodb" }).authorization,
    "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20260301/eu-west-1/dynamodb/aws4_request, " +
      "SignedHeaders=content-type;host;x-amz-date;x-amz-target, " +
      "Signature=9503c62bab07a04d5736a063f3be2b6a5858d8eb8f9af51e84d947012ea03df9",
  );
});

test("sign matches botocore for an encoded path and an unsorted query", () => {
  const url = new URL("https://db.example/2015-03-31/functions/a%3A%24LATEST?b=%2A%20%2B&a-b=1&a=2");
  const signed = sign({ method: "GET", url, headers: {}, body: new Uint8Array() }, { ...scope, service: "lambda" });
  assert.match(signed.authorization ?? "", /=d75d678e8056ce965fa82c0f14385d0f5a70c5060468293b4dd4330959f48bd7$/);
});

test("sign matches botocore for S3, which encodes a path once and signs the body's hash as a header", () => {
  const url = new URL("http://db.example:8000/photos/a%20b//%C3%A4%2B?tagging");
  const signed = sign({ method: "GET", url, headers: {}, body: new Uint8Array() }, { ...scope, service: "s3" });
  assert.match(signed.authorization ?? "", /=87a061679fa887d18e398260c2a27b91ad82ee41c51586550c476678a322e290$/);
});

test("presign matches botocore for temporary credentials", () => {
  const url = new URL("http://db.example:8000/photos/a%20b?response-content-type=a%2Fb");
  assert.match(
    presign(url, 60, { ...scope, service: "s3", sessionToken: "to+ken/=" }),
    /&X-Amz-Signature=c58a1cb0b9c78355d0685b7a9e15548bdb78b0ba5bfb44b957278ab350463846$/,
  );
});
