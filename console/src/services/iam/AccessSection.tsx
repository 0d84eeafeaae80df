import type { ComponentChildren } from "preact";
import { Redirect, Route, Switch } from "wouter-preact";
import { config } from "../../api/session.ts";
import { Page, Tabs } from "../../ui/layout.tsx";
import { NotFound } from "../../ui/NotFound.tsx";
import { KINDS, listPath } from "./api.ts";
import { EntityPage } from "./EntityPage.tsx";
import { ExplainTab } from "./ExplainTab.tsx";
import { EntityList, PolicyList } from "./lists.tsx";
import { PolicyPage } from "./PolicyPage.tsx";

const TABS: [string, string][] = [
  ...KINDS.map((kind): [string, string] => [listPath(kind), `${kind}s`]),
  ["/access/policies", "Policies"],
  ["/access/explain", "Explain a request"],
];

function Frame({ children }: { children: ComponentChildren }) {
  const description = (
    <>
      Create and change users, roles, groups and policies with the AWS CLI (<code>aws iam</code>).
      {config.authentication === "none" && " This node accepts any key, so it stores policies but denies nothing."}
    </>
  );
  return (
    <Page title="Access" description={description}>
      <Tabs label="Access" tabs={TABS} />
      {children}
    </Page>
  );
}

export default function AccessSection() {
  return (
    <Switch>
      <Route path="/access">
        <Redirect to="/access/users" replace />
      </Route>
      <Route path="/access/policies">
        <Frame>
          <PolicyList />
        </Frame>
      </Route>
      <Route path="/access/explain">
        <Frame>
          <ExplainTab />
        </Frame>
      </Route>
      <Route path="/access/policy" component={PolicyPage} />
      <Route path="/access/:list/:name?">
        {({ list, name }) => {
          const kind = KINDS.find((kind) => listPath(kind) === `/access/${list}`);
          if (!kind) return <NotFound />;
          if (name) return <EntityPage key={`${kind}/${name}`} {...{ kind, name }} />;
          return (
            <Frame>
              <EntityList key={kind} kind={kind} />
            </Frame>
          );
        }}
      </Route>
      <Route component={NotFound} />
    </Switch>
  );
}
