import { Link } from "wouter-preact";
import { Card } from "../../ui/layout.tsx";
import type { Tone } from "../../ui/states.tsx";
import { type Policy, policyPath } from "./api.ts";
import { PolicyDocument } from "./PolicyDocument.tsx";

export function PolicyCard({ policy, ...highlight }: { policy: Policy; highlighted?: number[]; tone?: Tone }) {
  const { name, arn, description, text } = policy;
  return (
    <Card title={arn ? <Link href={policyPath(arn)}>{name}</Link> : name} description={description}>
      <PolicyDocument label={`${name}: ${description}`} text={text} {...highlight} />
    </Card>
  );
}
