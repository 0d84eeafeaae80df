import "./tables.css";
import { Route, Switch } from "wouter-preact";
import { NotFound } from "../../../ui/NotFound.tsx";
import { CreateTablePage } from "./CreateTablePage.tsx";
import { TableList } from "./TableList.tsx";
import { TablePage } from "./TablePage.tsx";

export default function TablesSection() {
  return (
    <Switch>
      <Route path="/tables" component={TableList} />
      {/* "-" is too short to be the name of a table. */}
      <Route path="/tables/-/create" component={CreateTablePage} />
      <Route<{ name: string; tab?: string }> path={/^\/tables\/(?<name>[^/]+)(?:\/(?<tab>[^/]+))?/}>
        {({ name, tab }) => <TablePage key={name} name={name} tab={tab} />}
      </Route>
      <Route component={NotFound} />
    </Switch>
  );
}
