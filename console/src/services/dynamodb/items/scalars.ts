// Validates and normalizes numbers and binaries as text.
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/HowItWorks.NamingRulesDataTypes.html

import type { AttributeValue, KeyType } from "../../../api/types.ts";

const NUMBER = /^([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?$/i;
const DIGITS_MAX = 38;
const [EXPONENT_MIN, EXPONENT_MAX] = [-130, 125];

/** Returns the significant digits, and the power of ten of the first one. Zero has no digits. */
function parseNumber(text: string) {
  const [isNumber, sign, whole = "", fraction = "", power = "0"] = NUMBER.exec(text.trim()) ?? [];
  if (!isNumber) return undefined;
  const all = whole + fraction;
  const start = all.search(/[1-9]/);
  if (start < 0) return { sign: "", digits: "", exponent: 0 };
  const digits = all.slice(start, all.search(/[1-9]0*$/) + 1);
  return { sign: sign === "-" ? "-" : "", digits, exponent: whole.length - start - 1 + Number(power) };
}

/** Returns the reason why `text` is not a value of the type, if there is one. */
export function scalarError(type: KeyType, text: string): string | undefined {
  if (type === "S") return undefined;
  if (type === "B") {
    try {
      atob(text);
      return undefined;
    } catch {
      return "Enter the bytes in Base64, such as AQID.";
    }
  }
  const number = parseNumber(text);
  if (!number) return "Enter a number, such as 42 or -1.5.";
  if (number.digits.length > DIGITS_MAX) return `A number can have at most ${DIGITS_MAX} significant digits.`;
  if (number.exponent < EXPONENT_MIN || number.exponent > EXPONENT_MAX) {
    return "A number's magnitude must be at least 1e-130 and less than 1e126.";
  }
  return undefined;
}

/** Returns the same text for all spellings of a value: "+1.50e1" → "15". Invalid text is returned as it is. */
export function normalize(type: KeyType, text: string): string {
  if (type === "S" || scalarError(type, text)) return text;
  if (type === "B") return btoa(atob(text));
  const { sign = "", digits = "", exponent = 0 } = parseNumber(text) ?? {};
  if (exponent < 0) return `${sign}0.${"0".repeat(-exponent - 1)}${digits}`;
  const fraction = digits.slice(exponent + 1);
  return sign + digits.slice(0, exponent + 1).padEnd(exponent + 1, "0") + (fraction && `.${fraction}`);
}

export function scalarValue(type: KeyType, text: string): AttributeValue {
  return { [type]: normalize(type, text) } as AttributeValue;
}

export const TYPE_NAMES = {
  S: "String",
  N: "Number",
  BOOL: "Boolean",
  NULL: "Null",
  B: "Binary",
  L: "List",
  M: "Map",
  SS: "String set",
  NS: "Number set",
  BS: "Binary set",
} as const;
