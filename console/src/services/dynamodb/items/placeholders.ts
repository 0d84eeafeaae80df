import type { AttributeValue } from "../../../api/types.ts";

/** Collects the names and values of a request's expressions, so that user data never becomes expression syntax. */
export class Placeholders {
  readonly #names = new Map<string, string>();
  readonly #values: [string, AttributeValue][] = [];

  name(name: string): string {
    // Readable placeholders help in copied code. They are few and short, because an expression may have only 4 KB.
    const isReadable = this.#names.size < 10 && /^[a-z]\w{0,15}$/i.test(name);
    const placeholder = this.#names.get(name) ?? `#${isReadable ? name : this.#names.size}`;
    this.#names.set(name, placeholder);
    return placeholder;
  }

  value(value: AttributeValue): string {
    const placeholder = `:v${this.#values.length}`;
    this.#values.push([placeholder, value]);
    return placeholder;
  }

  /** Returns the request's members. They are undefined instead of empty, which DynamoDB rejects. */
  members() {
    const names = [...this.#names].map(([name, placeholder]) => [placeholder, name]);
    return {
      ExpressionAttributeNames: names.length > 0 ? Object.fromEntries(names) : undefined,
      ExpressionAttributeValues: this.#values.length > 0 ? Object.fromEntries(this.#values) : undefined,
    };
  }
}
