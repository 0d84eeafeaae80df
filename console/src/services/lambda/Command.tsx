import type { ComponentChildren } from "preact";
import { config } from "../../api/session.ts";
import { CopyButton } from "../../ui/controls.tsx";
import { CodeBlock } from "../../ui/layout.tsx";

/** An AWS CLI command for this cluster, introduced by `children`. `setup` has the commands that precede it. */
export function Command(props: { setup?: string[]; lines: string[]; children: ComponentChildren }) {
  const command = [...props.lines, `--endpoint-url ${location.origin} --region ${config.region}`].join(" \\\n  ");
  const text = [...(props.setup ?? []), command].join("\n");
  return (
    <div class="stack tight">
      <div class="row spread">
        <p class="muted">{props.children}</p>
        <CopyButton text={text} />
      </div>
      <CodeBlock label="Command">{text}</CodeBlock>
    </div>
  );
}
