import type { KeySchemaElement, KeyType, TableDescription } from "../../../api/types.ts";

export const KEY_TYPE_NAMES: Record<KeyType, string> = { S: "String", N: "Number", B: "Binary" };

/** Shows the attributes of a partition key or sort key with their types. A global index's key may have several. */
export function KeyAttributes(props: {
  table: TableDescription;
  /** The key schema of an index. The default is the table's. */
  schema?: KeySchemaElement[];
  keyType: KeySchemaElement["KeyType"];
}) {
  const { table, schema = table.KeySchema, keyType } = props;
  const names = schema.filter((key) => key.KeyType === keyType).map((key) => key.AttributeName);
  if (names.length === 0) return <span class="muted">–</span>;
  return (
    <>
      {names.map((name, position) => {
        const type = table.AttributeDefinitions.find((known) => known.AttributeName === name)?.AttributeType;
        return (
          <span key={name}>
            {position > 0 && ", "}
            {name} <small class="muted">{type && KEY_TYPE_NAMES[type]}</small>
          </span>
        );
      })}
    </>
  );
}
