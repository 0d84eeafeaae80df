import { useEffect, useState } from "preact/hooks";
import { ApiError, hasCode, isDenied } from "../api/errors.ts";
import { dynamodb } from "../api/request.ts";
import { config, deriveCredentials, signIn, signOutReason } from "../api/session.ts";
import { useStore } from "../api/store.ts";
import { Button, Form, TextField } from "../ui/controls.tsx";
import { useAction } from "../ui/hooks.ts";
import { ErrorNotice, Notice } from "../ui/states.tsx";
import logo from "./logo.svg";

export function SignIn() {
  // Browsers count HTTPS and loopback addresses as secure.
  const [isRiskAccepted, setRiskAccepted] = useState(isSecureContext);
  useEffect(() => {
    document.title = "Sign in · Stator";
  }, []);
  let content = <KeyForm />;
  if (config.authentication === "demo") content = <DemoInstructions />;
  else if (!isRiskAccepted) content = <PlainHttpWarning onAccept={() => setRiskAccepted(true)} />;
  return (
    <main class="sign-in">
      <div class="card">
        <div class="brand">
          <img src={logo} alt="" width={36} height={36} />
          <div>
            <h1>Sign in to Stator</h1>
            <p class="muted">
              {location.host} · {config.region}
            </p>
          </div>
        </div>
        {content}
      </div>
    </main>
  );
}

function DemoInstructions() {
  return (
    <Notice tone="info" title="Open the address that the demo printed">
      <p>
        The terminal that runs <code>stator demo</code> shows an address that ends with <code>#token=…</code>. Paste all
        of it into this tab's address bar. Each demo has a new token.
      </p>
    </Notice>
  );
}

function PlainHttpWarning({ onAccept }: { onAccept: () => void }) {
  return (
    <>
      <Notice tone="warning" title="This connection is not encrypted">
        <p>
          The console never sends your secret key. But anyone on the network between you and the node can read your
          data, and can alter this page to steal the key.
        </p>
        <p>
          Start the node with <code>--tls-cert</code> and <code>--tls-key</code>, or reach it through an SSH tunnel.
        </p>
      </Notice>
      <Button onClick={onAccept}>I trust this network, continue</Button>
    </>
  );
}

/** Signs in if the node accepts the signature of a request with this key. */
async function verify(accessKeyId: string, secretAccessKey: string, sessionToken: string) {
  const credentials = { ...deriveCredentials(accessKeyId, secretAccessKey), sessionToken };
  try {
    await dynamodb("DescribeEndpoints", {}, { credentials });
  } catch (error) {
    if (hasCode(error, "UnrecognizedClientException")) {
      const message = sessionToken
        ? "The session token does not belong to this access key ID, or the session has been revoked."
        : "No active key has this ID. Check it, or add the session token if the credentials are temporary.";
      throw new ApiError("UnknownAccessKey", message);
    }
    if (hasCode(error, "InvalidSignatureException")) {
      throw new ApiError("WrongSecret", "The secret does not belong to this access key ID. Check both and try again.");
    }
    // A node checks permissions only after the signature, so a denial also proves that the key is valid.
    if (!isDenied(error)) throw error;
  }
  signIn(credentials);
}

function KeyForm() {
  const [id, setId] = useState("");
  const [secret, setSecret] = useState("");
  const [token, setToken] = useState("");
  const reason = useStore(signOutReason);
  const submit = useAction(() => verify(id.trim(), secret.trim(), token.trim()));
  return (
    <Form onSubmit={submit.run}>
      {reason && <Notice tone="info">{reason}</Notice>}
      <TextField label="Access key ID" value={id} onChange={setId} pattern=" *[!-~]+ *" required autofocus />
      <TextField label="Secret access key" type="password" value={secret} onChange={setSecret} required />
      <TextField
        label="Session token"
        hint="Only for temporary credentials."
        type="password"
        value={token}
        onChange={setToken}
        pattern=" *[!-~]* *"
      />
      <ErrorNotice error={submit.error} />
      <Button type="submit" variant="primary" isBusy={submit.isRunning}>
        Sign in
      </Button>
      <p class="muted">
        The key signs requests in this tab only, until you sign out or close the tab. To get a key, ask an administrator
        to run <code>aws iam create-access-key</code>.
      </p>
    </Form>
  );
}
