import { Code } from "lucide-preact";
import { useState } from "preact/hooks";
import { config } from "../api/session.ts";
import { Store, useStore } from "../api/store.ts";
import { Button, CopyButton, Form, SegmentedControl } from "./controls.tsx";
import { Dialog } from "./Dialog.tsx";
import { CodeBlock } from "./layout.tsx";
import { type Language, snippet } from "./requests/snippets.ts";
import { ErrorNotice } from "./states.tsx";
import { truncate } from "./values.ts";

const LANGUAGES = [
  ["cli", "AWS CLI"],
  ["python", "boto3"],
  ["javascript", "JavaScript"],
] as const;
const DISPLAY_LENGTH_MAX = 20_000;

/** Shared by all dialogs, because a user wants the same language each time. */
const chosenLanguage = new Store<Language>("cli");

interface CopyRequestProps {
  /** A DynamoDB operation, such as "Query". */
  operation: string;
  /** The JSON body. A function is called when the dialog opens, and may throw an error that says what is missing. */
  request: object | (() => object);
}

/** A button that shows a DynamoDB request as a program. */
export function CopyRequestButton(props: CopyRequestProps) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <Button isSmall variant="quiet" icon={Code} onClick={() => setOpen(true)}>
        Copy as code
      </Button>
      {isOpen && (
        <Dialog title={`Copy ${props.operation} as code`} isWide onClose={() => setOpen(false)}>
          {/* Without a form of its own, Enter in the dialog would submit the form around the button. */}
          <Form onSubmit={() => {}}>
            <Snippet {...props} />
          </Form>
        </Dialog>
      )}
    </>
  );
}

function Snippet({ operation, request }: CopyRequestProps) {
  const language = useStore(chosenLanguage);
  let code: string;
  try {
    const body = typeof request === "function" ? request() : request;
    code = snippet(language, operation, body, { endpoint: location.origin, region: config.region });
  } catch (error) {
    return <ErrorNotice error={error} />;
  }
  return (
    <>
      <div class="row spread">
        <SegmentedControl
          label="Language"
          value={language}
          options={LANGUAGES}
          onChange={(next) => chosenLanguage.set(next)}
        />
        <CopyButton text={code} />
      </div>
      <CodeBlock label="Code">{truncate(code, DISPLAY_LENGTH_MAX)}</CodeBlock>
      <p class="muted">
        {code.length > DISPLAY_LENGTH_MAX && "Only the start is shown, but all of it is copied. "}
        {language === "cli" && code.includes("--cli-binary-format") && "Binary values need version 2 of the CLI. "}
        Before you run it, set <code>AWS_ACCESS_KEY_ID</code> and <code>AWS_SECRET_ACCESS_KEY</code>
        {config.authentication === "none" && " to any values"}.
      </p>
    </>
  );
}
