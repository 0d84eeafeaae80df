import type { AttributeValue, Item } from "../../api/types.ts";

/** One attribute of two images. `old` and `new` are absent if that image lacks the attribute. */
export interface Difference {
  /** The attribute's name, preceded by the names of the maps that contain it. */
  path: string[];
  old?: AttributeValue;
  new?: AttributeValue;
  /** Absent if the values are equal. */
  change?: "added" | "removed" | "changed";
}

/** Returns a form of the value whose JSON does not depend on the order of a set or a map. */
function canonical(value: AttributeValue): unknown {
  if ("L" in value) return { L: value.L.map(canonical) };
  if ("M" in value) {
    const entries = Object.entries(value.M).sort(([left], [right]) => (left < right ? -1 : 1));
    return { M: entries.map(([name, member]) => [name, canonical(member)]) };
  }
  return Object.entries(value).map(([type, content]) => [type, Array.isArray(content) ? content.toSorted() : content]);
}

/** Compares two items by attribute, in the order of their names. A map that changed is compared by its members. */
export function diff(oldItem: Item, newItem: Item, parents: string[] = []): Difference[] {
  const [oldValues, newValues] = [new Map(Object.entries(oldItem)), new Map(Object.entries(newItem))];
  return [...new Set([...oldValues.keys(), ...newValues.keys()])].sort().flatMap((name): Difference[] => {
    const row = { path: [...parents, name], old: oldValues.get(name), new: newValues.get(name) };
    if (!row.old || !row.new) return [{ ...row, change: row.old ? "removed" : "added" }];
    if (JSON.stringify(canonical(row.old)) === JSON.stringify(canonical(row.new))) return [row];
    return "M" in row.old && "M" in row.new ? diff(row.old.M, row.new.M, row.path) : [{ ...row, change: "changed" }];
  });
}
