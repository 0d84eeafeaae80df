#!/bin/sh
# wouter-preact 3.11.1 passes the query through decodeURI before `useSearchParams` parses it, so each value is decoded
# twice. A value that contains a percent sign and two hexadecimal digits, such as an item's key that is itself a URL,
# comes back changed. Seen on 2026-12-29:
#
#     URLSearchParams: files/a%20b
#     useSearchParams: files/a b
#
# To keep arbitrary text in the query: parse `location.search`, or the `useSearch` of "use-browser-location", yourself.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --ignore-scripts --prefix . wouter-preact@3.11.1 preact@10.29.8 preact-render-to-string@6.6.3
cat > query.mjs <<'PROGRAM'
import { h } from "preact";
import { render } from "preact-render-to-string";
import { Router, useSearchParams } from "wouter-preact";

const query = new URLSearchParams({ key: "files/a%20b" }).toString();
const Key = () => useSearchParams()[0].get("key");
console.log(`URLSearchParams: ${new URLSearchParams(query).get("key")}`);
console.log(`useSearchParams: ${render(h(Router, { ssrPath: "/", ssrSearch: query }, h(Key)))}`);
PROGRAM
cat > expected <<'TEXT'
URLSearchParams: files/a%20b
useSearchParams: files/a b
TEXT
node query.mjs | tee seen
diff expected seen
