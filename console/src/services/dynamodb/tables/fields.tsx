// The form fields that creating a table shares with changing one.

import type { KeyType, StreamViewType } from "../../../api/types.ts";
import { SegmentedControl, SelectField, TextField } from "../../../ui/controls.tsx";
import { KEY_TYPE_NAMES } from "./keys.tsx";
import { type BillingMode, type IndexDraft, indexName, type KeyDraft, type UnitsDraft } from "./requests.ts";

interface ValueProps<T> {
  value: T;
  onChange: (value: T) => void;
}

const KEY_TYPES = Object.entries(KEY_TYPE_NAMES) as [KeyType, string][];
const NAME_RULE = "3 to 255 letters, digits, underscores, hyphens or dots.";

export const PROJECTION_NAMES = {
  ALL: "All attributes",
  KEYS_ONLY: "Keys only",
  INCLUDE: "Keys and chosen attributes",
};

export const VIEW_TYPE_NAMES: Record<StreamViewType, string> = {
  NEW_AND_OLD_IMAGES: "New and old images",
  NEW_IMAGE: "New image",
  OLD_IMAGE: "Old image",
  KEYS_ONLY: "Keys only",
};

/** The name of a table or an index. */
export function NameField(props: ValueProps<string> & { label: string; hint?: string }) {
  const error = /[^\w.-]/.test(props.value) ? `Use ${NAME_RULE}` : undefined;
  return <TextField required pattern="[\w.\-]{3,255}" title={NAME_RULE} hint={NAME_RULE} error={error} {...props} />;
}

interface KeyFieldProps extends ValueProps<KeyDraft> {
  label: "Partition key" | "Sort key";
  hint?: string;
  isOptional?: boolean;
  /** The attributes whose types are already determined. */
  defined?: KeyDraft[];
}

export function KeyField({ label, hint, isOptional, defined, value, onChange }: KeyFieldProps) {
  const fixedType = defined?.find(({ name }) => name === value.name)?.type;
  return (
    <div class="tables-key">
      <TextField
        label={isOptional ? `${label} (optional)` : label}
        placeholder="Attribute name"
        required={!isOptional}
        maxLength={255}
        hint={hint}
        value={value.name}
        onChange={(name) => onChange({ ...value, name })}
      />
      <SelectField
        label={`${label} type`}
        isLabelHidden
        options={KEY_TYPES}
        disabled={fixedType !== undefined}
        value={fixedType ?? value.type}
        onChange={(type) => onChange({ ...value, type })}
      />
    </div>
  );
}

export function IndexFields({ value, onChange, defined }: ValueProps<IndexDraft> & { defined: KeyDraft[] }) {
  const change = (changes: Partial<IndexDraft>) => onChange({ ...value, ...changes });
  return (
    <div class="columns tables-fields">
      {!value.isLocal && (
        <KeyField
          label="Partition key"
          defined={defined}
          value={value.partitionKey}
          onChange={(partitionKey) => change({ partitionKey })}
        />
      )}
      <KeyField
        label="Sort key"
        isOptional={!value.isLocal}
        defined={defined}
        value={value.sortKey}
        onChange={(sortKey) => change({ sortKey })}
      />
      <NameField label="Index name" hint="" value={indexName(value)} onChange={(name) => change({ name })} />
      <SelectField
        label="Projection"
        options={Object.entries(PROJECTION_NAMES) as [IndexDraft["projection"], string][]}
        value={value.projection}
        onChange={(projection) => change({ projection })}
      />
      {value.projection === "INCLUDE" && (
        <TextField
          label="Chosen attributes"
          hint="Separate the names with commas."
          required
          value={value.included}
          onChange={(included) => change({ included })}
        />
      )}
    </div>
  );
}

export function BillingModeField(props: ValueProps<BillingMode>) {
  const options = [
    ["PAY_PER_REQUEST", "On-demand"],
    ["PROVISIONED", "Provisioned"],
  ] as const;
  return <SegmentedControl label="Capacity mode" options={options} {...props} />;
}

export function UnitsFields({ value, onChange }: ValueProps<UnitsDraft>) {
  const field = (label: string, kind: keyof UnitsDraft) => (
    <TextField
      label={label}
      type="number"
      min={1}
      required
      value={value[kind]}
      onChange={(units) => onChange({ ...value, [kind]: units })}
    />
  );
  return (
    <div class="fields">
      {field("Read capacity units", "read")}
      {field("Write capacity units", "write")}
    </div>
  );
}

export function ViewTypeField(props: ValueProps<StreamViewType>) {
  const options = Object.entries(VIEW_TYPE_NAMES) as [StreamViewType, string][];
  return <SelectField label="View type" options={options} {...props} />;
}

export function ExpiryAttributeField(props: ValueProps<string>) {
  const hint = "A number attribute with the expiry time in seconds since 1970.";
  return <TextField label="Expiry attribute" hint={hint} required maxLength={255} {...props} />;
}
