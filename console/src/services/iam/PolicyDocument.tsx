import "./iam.css";
import { useEffect, useRef } from "preact/hooks";
import { indentJson } from "../../ui/indentJson.ts";
import { CodeBlock } from "../../ui/layout.tsx";
import { Notice, TextWithCode, type Tone } from "../../ui/states.tsx";
import { policyWarnings, statementSpans } from "./statements.ts";

/** Shows the probable mistakes in a policy. Renders nothing if it has none, or is not valid JSON. */
export function PolicyWarnings({ text }: { text: string }) {
  return (
    <>
      {policyWarnings(text).map(({ statement, text }) => (
        <Notice
          key={`${statement} ${text}`}
          tone="warning"
          title={`Statement ${statement + 1} may allow more than you intend`}
        >
          <p>
            <TextWithCode text={text} />
          </p>
        </Notice>
      ))}
    </>
  );
}

interface PolicyDocumentProps {
  label: string;
  text: string;
  /** The indexes of the statements to highlight in the color of `tone`. */
  highlighted?: number[];
  tone?: Tone;
}

/** Shows a policy's warnings, and its text with indentation. */
export function PolicyDocument({ label, text, highlighted = [], tone }: PolicyDocumentProps) {
  const indented = indentJson(text);
  const content = useRef<HTMLSpanElement>(null);
  const parts = [];
  let offset = 0;
  for (const [start, end] of statementSpans(indented).filter((_, index) => highlighted.includes(index))) {
    // Highlight whole lines.
    const from = Math.max(offset, indented.lastIndexOf("\n", start) + 1);
    const to = indented.indexOf("\n", end) + 1 || indented.length;
    parts.push(
      indented.slice(offset, from),
      <mark key={start} class={`iam-statement ${tone}`}>
        {indented.slice(from, to)}
      </mark>,
    );
    offset = to;
  }
  // Scroll the block to the first highlight. `scrollIntoView` would also scroll the page.
  useEffect(() => {
    const mark = content.current?.querySelector("mark");
    const block = mark?.closest(".code-block");
    if (mark && block) block.scrollTop += mark.getBoundingClientRect().top - block.getBoundingClientRect().top - 48;
  }, [text]);
  return (
    <>
      <PolicyWarnings text={text} />
      <CodeBlock label={label}>
        <span ref={content}>
          {parts}
          {indented.slice(offset)}
        </span>
      </CodeBlock>
    </>
  );
}
