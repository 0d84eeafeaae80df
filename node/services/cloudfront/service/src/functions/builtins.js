// The globals and modules that CloudFront's runtime adds to ECMAScript. `host` is defined in builtins.rs.
let host;

const utf8 = {
  parse: (text) => host.encodeUtf8(text.toWellFormed()),
  format: (bytes) => host.decodeUtf8(bytes.toHex()),
};

// As in Node.js, accepts both alphabets and skips other characters.
function parseBase64(text) {
  const digits = text.split("=", 1)[0].replaceAll("-", "+").replaceAll("_", "/").replace(/[^A-Za-z0-9+/]/g, "");
  return Uint8Array.fromBase64(digits.length % 4 === 1 ? digits.slice(0, -1) : digits);
}

function parseHex(text) {
  const digits = text.split(/[^0-9a-f]/i, 1)[0];
  return Uint8Array.fromHex(digits.slice(0, digits.length & ~1));
}

const encodings = {
  __proto__: null,
  utf8,
  "utf-8": utf8,
  hex: { parse: parseHex, format: (bytes) => bytes.toHex() },
  base64: { parse: parseBase64, format: (bytes) => bytes.toBase64() },
  base64url: { parse: parseBase64, format: (bytes) => bytes.toBase64({ alphabet: "base64url", omitPadding: true }) },
};

function codec(name = "utf8") {
  if (!Buffer.isEncoding(name)) throw new TypeError(`unknown encoding ${name}; use utf8, hex, base64 or base64url`);
  return encodings[name.toLowerCase()];
}

const toBytes = (value, encoding) => Buffer.from(typeof value === "number" ? [value] : value, encoding);

function search(buffer, value, start, encoding, step) {
  if (typeof start === "string") [start, encoding] = [undefined, start];
  const needle = toBytes(value, encoding);
  const last = buffer.length - needle.length;
  if (start < 0) start += buffer.length;
  start = step > 0 ? Math.max(start ?? 0, 0) : Math.min(start ?? last, last);
  for (let at = start; at >= 0 && at <= last; at += step) {
    if (needle.every((byte, index) => byte === buffer[at + index])) return at;
  }
  return -1;
}

class Buffer extends Uint8Array {
  static from(value, encodingOrOffset, length) {
    if (typeof value === "string") return new Buffer(codec(encodingOrOffset).parse(value).buffer);
    if (typeof value !== "object" || value === null) throw new TypeError("expected a string, a buffer or an array");
    return new Buffer(value.type === "Buffer" ? value.data : value, encodingOrOffset, length);
  }
  static alloc(size, value = 0, encoding) { return new Buffer(size).fill(value, 0, size, encoding); }
  static allocUnsafe(size) { return new Buffer(size); }
  static byteLength(value, encoding) { return value.byteLength ?? Buffer.from(value, encoding).length; }
  static isBuffer(value) { return value instanceof Buffer; }
  static isEncoding(name) { return String(name).toLowerCase() in encodings; }
  static compare(left, right) {
    const [a, b] = [left.toHex(), right.toHex()];
    return (a > b) - (a < b);
  }
  static concat(parts, length = parts.reduce((sum, part) => sum + part.length, 0)) {
    const result = new Buffer(length);
    let offset = 0;
    for (const part of parts) offset += result.copy.call(part, result, offset);
    return result;
  }
  compare(target, targetStart, targetEnd, start, end) {
    return Buffer.compare(this.subarray(start, end), target.subarray(targetStart, targetEnd));
  }
  copy(target, offset = 0, start, end) {
    const destination = target.subarray(offset);
    const source = this.subarray(start, end).subarray(0, destination.length);
    destination.set(source);
    return source.length;
  }
  fill(value, ...range) {
    const pattern = toBytes(value, typeof range.at(-1) === "string" ? range.pop() : undefined);
    if (pattern.length <= 1) return super.fill(pattern[0], ...range);
    this.subarray(...range).forEach((_, index, part) => (part[index] = pattern[index % pattern.length]));
    return this;
  }
  write(text, ...range) {
    const bytes = Buffer.from(text, typeof range.at(-1) === "string" ? range.pop() : undefined);
    return bytes.copy(this, range[0], 0, range[1]);
  }
  equals(other) { return Buffer.compare(this, other) === 0; }
  includes(value, start, encoding) { return this.indexOf(value, start, encoding) >= 0; }
  indexOf(value, start, encoding) { return search(this, value, start, encoding, 1); }
  lastIndexOf(value, start, encoding) { return search(this, value, start, encoding, -1); }
  slice(start, end) { return this.subarray(start, end); }
  toJSON() { return { type: "Buffer", data: Array.from(this) }; }
  toString(encoding, start, end) { return codec(encoding).format(this.subarray(start, end)); }
}

// Defines readUInt16BE, writeDoubleLE and the other accessors of a fixed width.
const view = (bytes) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
for (const [name, size, type = name] of [
  ["Int8", 1], ["Int16", 2], ["Int32", 4], ["UInt8", 1, "Uint8"], ["UInt16", 2, "Uint16"], ["UInt32", 4, "Uint32"],
  ["Float", 4, "Float32"], ["Double", 8, "Float64"],
]) {
  for (const order of size === 1 ? [""] : ["BE", "LE"]) {
    Buffer.prototype["read" + name + order] = function (offset = 0) {
      return view(this)["get" + type](offset, order === "LE");
    };
    Buffer.prototype["write" + name + order] = function (value, offset = 0) {
      view(this)["set" + type](offset, value, order === "LE");
      return offset + size;
    };
  }
}

function createDigest(algorithm, key) {
  if (!["md5", "sha1", "sha256"].includes(algorithm)) {
    throw new TypeError(`unknown algorithm ${algorithm}; use md5, sha1 or sha256`);
  }
  let data = "";
  return {
    update(value, encoding) {
      data += Buffer.from(value, encoding).toHex();
      return this;
    },
    digest(encoding) {
      const digest = Buffer.from(host.digest(algorithm, key, data), "hex");
      return encoding === undefined ? digest : digest.toString(encoding);
    },
  };
}

const crypto = {
  createHash: (algorithm) => createDigest(algorithm, undefined),
  createHmac: (algorithm, key) => createDigest(algorithm, Buffer.from(key).toHex()),
};

const escape = encodeURIComponent;
const unescape = (text) => String(text).replace(/(?:%[0-9a-f]{2})+/gi, (run) => host.decodeUtf8(run.replace(/%/g, "")));

function parse(text, separator, equals, options) {
  equals ||= "=";
  const decode = (part) => (options?.decodeURIComponent ?? unescape)(part.replaceAll("+", "%20"));
  const result = Object.create(null);
  for (const pair of String(text ?? "").split(separator || "&", (options?.maxKeys ?? 1000) || undefined)) {
    if (pair === "") continue;
    const [first, ...rest] = pair.split(equals);
    const [name, value] = [decode(first), decode(rest.join(equals))];
    if (Array.isArray(result[name])) result[name].push(value);
    else result[name] = name in result ? [result[name], value] : value;
  }
  return { ...result };
}

function stringify(object, separator, equals, options) {
  const isScalar = (value) => ["string", "boolean", "bigint"].includes(typeof value) || Number.isFinite(value);
  const encode = (value) => (options?.encodeURIComponent ?? escape)(isScalar(value) ? String(value) : "");
  return Object.entries(object ?? {})
    .flatMap(([name, values]) => [values].flat().map((value) => encode(name) + (equals || "=") + encode(value)))
    .join(separator || "&");
}

const querystring = { parse, stringify, decode: parse, encode: stringify, escape, unescape };
const modules = { __proto__: null, buffer: { Buffer }, crypto, querystring };

function require(name) {
  if (name in modules) return modules[name];
  throw new Error(`Stator does not support the module '${name}'; use buffer, crypto or querystring`);
}

function format(value) {
  try {
    return typeof value === "object" && !(value instanceof Error) ? JSON.stringify(value) : String(value);
  } catch {
    // Logging a value that has no JSON form must not fail the request.
    return Object.prototype.toString.call(value);
  }
}

const SystemDate = globalThis.Date;

function Date(...parts) {
  if (!new.target) return new SystemDate(host.now).toString();
  return Reflect.construct(SystemDate, parts.length > 0 ? parts : [host.now], new.target);
}

export default function install(natives) {
  host = natives;
  const { prototype, parse, UTC } = SystemDate;
  prototype.constructor = Object.assign(Date, { prototype, parse, UTC, now: () => host.now });
  const console = { log: (...values) => host.log(values.map(format).join(" ").toWellFormed()) };
  Object.assign(globalThis, { Buffer, Date, console, require });
  delete globalThis.Atomics;
  delete globalThis.SharedArrayBuffer;
}
