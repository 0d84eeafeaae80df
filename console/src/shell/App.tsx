import "./shell.css";
import { useEffect, useErrorBoundary, useRef } from "preact/hooks";
import { Redirect, Router, useLocation } from "wouter-preact";
import { config, credentials, startSession, takeToken } from "../api/session.ts";
import { useStore } from "../api/store.ts";
import { services } from "../services/index.ts";
import { Button } from "../ui/controls.tsx";
import { useResource } from "../ui/hooks.ts";
import { NotFound } from "../ui/NotFound.tsx";
import { Loaded, Notice, Toasts } from "../ui/states.tsx";
import { ConnectionNotice, useClusterPolling } from "./connection.tsx";
import { Navigation } from "./Navigation.tsx";
import { SignIn } from "./SignIn.tsx";
import type { Section } from "./service.ts";

export function App() {
  const session = useResource("", startSession);
  const accessKeyId = useStore(credentials)?.accessKeyId;
  const isSignedIn = accessKeyId !== undefined || config.authentication === "none";
  // Pasting the address of a new demo changes only the fragment, which does not load the page again.
  useEffect(() => addEventListener("hashchange", () => takeToken() && session.reload()), [session.reload]);
  return (
    <Router base="/console">
      <Loaded resource={session} label="Loading the console">
        {() => (isSignedIn ? <Shell key={accessKeyId} /> : <SignIn />)}
      </Loaded>
    </Router>
  );
}

function Shell() {
  const sections = services.flatMap(({ sections = [] }) =>
    sections.filter((section) => section.isAvailable?.() ?? true),
  );
  const [path] = useLocation();
  const current = sections.find((section) => `${path}/`.startsWith(`${section.path}/`));
  useClusterPolling();
  const main = useRef<HTMLElement>(null);
  // Each new view starts at its top.
  useEffect(() => scrollTo(0, 0), [path]);
  return (
    <div class="shell">
      <Navigation {...{ sections, current }} onSkip={() => main.current?.focus()} />
      <main ref={main} class="stack" tabIndex={-1}>
        <ConnectionNotice />
        {path === "/" ? <Redirect to="/tables" replace /> : <View key={current?.path} section={current} />}
        <Toasts />
      </main>
    </div>
  );
}

function View({ section }: { section?: Section }) {
  const [error] = useErrorBoundary(reportError);
  if (error) {
    const reload = <Button onClick={() => location.reload()}>Reload</Button>;
    return (
      <Notice tone="danger" title="This view failed" action={reload}>
        <p>This is a bug in the console. Please report it with this message: {String(error)}</p>
      </Notice>
    );
  }
  return section ? <section.component /> : <NotFound />;
}
