// AWS's query protocol: a form in the request, and XML in the response.

import { ApiError, decodeError } from "./errors.ts";
import { send } from "./request.ts";
import { encodeQuery } from "./sigv4.ts";
import { child, parseXml, textOf } from "./xml.ts";

/** Decodes an error of the query protocol, or of S3, which has an XML declaration and no `ErrorResponse`. */
export function decodeXmlError(status: number, headers: Headers, text: string): ApiError {
  const xml = text.replace(/^<\?xml.*?\?>/, "").trim();
  // The error may come from a proxy.
  if (!xml.startsWith("<Error")) return decodeError(status, headers, text);
  const root = parseXml(xml);
  const error = child(root, "Error") ?? root;
  const code = textOf(error, "Code");
  return new ApiError(code, textOf(error, "Message") || `The request failed with ${code}.`, status);
}

/** Returns a function that calls a service's operations. Its result is `undefined` for an operation without output. */
export function queryClient(service: string, Version: string) {
  return async (Action: string, parameters: Record<string, string>, signal?: AbortSignal) => {
    const body = encodeQuery({ Action, Version, ...parameters });
    const headers = { "content-type": "application/x-www-form-urlencoded; charset=utf-8" };
    const response = await send({ service, headers, body, signal, decodeError: decodeXmlError });
    return child(parseXml(new TextDecoder().decode(response.body)), `${Action}Result`);
  };
}
