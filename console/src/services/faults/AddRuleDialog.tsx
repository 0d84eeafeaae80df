import { useState } from "preact/hooks";
import { admin } from "../../api/admin.ts";
import { AddFaultsRequestSchema, FaultsReplySchema, type Kind } from "../../generated/stator/faults_pb.ts";
import { SelectField, TextField } from "../../ui/controls.tsx";
import { FormDialog } from "../../ui/Dialog.tsx";
import { toast } from "../../ui/states.tsx";

const WHOLE_NUMBER = { inputMode: "numeric", pattern: "[0-9]{1,12}", title: "A whole number" } as const;
const FREQUENCIES = [
  ["probability", "A share of the matching requests"],
  ["nth", "Only the n-th matching request"],
] as const;

function wholeNumber(text: string): bigint | undefined {
  return text ? BigInt(text) : undefined;
}

export function AddRuleDialog(props: { kinds: Kind[]; onAdded: () => void; onClose: () => void }) {
  const { kinds, onAdded, onClose } = props;
  const [form, setForm] = useState({
    kind: kinds[0]?.name ?? "",
    table: "",
    operation: "",
    region: "",
    frequency: "probability",
    probability: "1",
    nth: "1",
    delayMs: "",
    minutes: "10",
    seed: "",
  });
  const field = (name: keyof typeof form) => ({
    value: form[name],
    onChange: (value: string) => setForm({ ...form, [name]: value }),
  });
  const { summary, operations = [], defaultDelayMs = 0n } = kinds.find(({ name }) => name === form.kind) ?? {};
  const isPause = form.kind === "paused-replication";
  const submit = async () => {
    const frequency = form.frequency === "nth" ? { nth: BigInt(form.nth) } : { probability: Number(form.probability) };
    const rule = {
      kind: form.kind,
      table: form.table,
      operations: form.operation ? [form.operation] : [],
      ...(isPause ? { region: form.region } : frequency),
      delayMs: wholeNumber(form.delayMs),
      lifetimeMs: BigInt(form.minutes) * 60_000n,
      seed: wholeNumber(form.seed),
    };
    const { rules } = await admin([AddFaultsRequestSchema, FaultsReplySchema], { rules: [rule] });
    toast(rules[0]?.hasTables ? "The rule applies on all nodes." : "The rule was added, but selects no table yet.");
    onAdded();
  };
  return (
    <FormDialog title="Add a fault rule" submitLabel="Add" onSubmit={submit} onClose={onClose}>
      <SelectField
        label="Fault"
        hint={summary && `${summary}.`}
        value={form.kind}
        options={kinds.map(({ name }) => [name, name])}
        onChange={(kind) => setForm({ ...form, kind, operation: "", delayMs: "" })}
      />
      <TextField
        label="Table"
        placeholder="All tables"
        hint="A name, or its start followed by *."
        {...field("table")}
      />
      {operations.length > 0 && (
        <SelectField
          label="Operation"
          options={[["", "All that can have this fault"], ...operations.map((name) => [name, name] as const)]}
          {...field("operation")}
        />
      )}
      {isPause ? (
        <TextField label="To region" placeholder="All regions" {...field("region")} />
      ) : (
        <>
          <SelectField label="Hits" options={FREQUENCIES} {...field("frequency")} />
          {form.frequency === "nth" ? (
            <TextField label="Number" hint="Each node counts its own." required {...WHOLE_NUMBER} {...field("nth")} />
          ) : (
            <TextField
              label="Probability"
              type="number"
              min={0}
              max={1}
              step="any"
              required
              {...field("probability")}
            />
          )}
        </>
      )}
      {defaultDelayMs > 0 && (
        <TextField label="Delay in ms" placeholder={String(defaultDelayMs)} {...WHOLE_NUMBER} {...field("delayMs")} />
      )}
      <TextField label="Expires after minutes" required {...WHOLE_NUMBER} {...field("minutes")} />
      {!isPause && <TextField label="Seed" placeholder="Random" {...WHOLE_NUMBER} {...field("seed")} />}
    </FormDialog>
  );
}
