import { config, credentials } from "../../../api/session.ts";
import { CopyButton } from "../../../ui/controls.tsx";
import { CodeBlock } from "../../../ui/layout.tsx";

export const CLIENT_SETUP_TITLE = "Connect the AWS CLI or an SDK";

/** Shows the environment variables that point AWS's tools at the node that served the page. */
export function ClientSetup() {
  const acceptsAnyKey = config.authentication === "none";
  const commands = [
    `export AWS_ENDPOINT_URL=${location.origin}`,
    `export AWS_REGION=${config.region} AWS_DEFAULT_REGION=${config.region}`,
    `export AWS_ACCESS_KEY_ID=${acceptsAnyKey ? "any" : credentials.get()?.accessKeyId}`,
    `export AWS_SECRET_ACCESS_KEY=${acceptsAnyKey ? "any" : "YOUR_SECRET"}`,
    "unset AWS_PROFILE AWS_SESSION_TOKEN",
    "",
    "aws dynamodb list-tables",
  ].join("\n");
  return (
    <div class="stack tight">
      <div class="row spread no-wrap">
        <p class="muted">
          The CLI and the SDKs read these variables, so your code needs no change.{" "}
          {acceptsAnyKey ? "This node accepts any access key." : "Replace YOUR_SECRET with the key's secret."}
        </p>
        <CopyButton text={commands} />
      </div>
      <CodeBlock label="Shell commands">{commands}</CodeBlock>
    </div>
  );
}
