import { useState } from "preact/hooks";

/** Statements contain item values, so they are kept in session storage, which ends with the tab or on signing out. */
const STORAGE_KEY = "stator.partiql-history";
const STATEMENTS_MAX = 30;
/** DynamoDB rejects longer statements. */
const STATEMENT_LENGTH_MAX = 8_192;

const load = (): string[] => JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "[]");

/** The statements that were run in this tab, with the latest first. */
export function useHistory() {
  const [statements, setStatements] = useState(load);
  const store = (next: string[]) => {
    sessionStorage.setItem(STORAGE_KEY, JSON.stringify(next));
    setStatements(next);
  };
  const add = (statement: string) => {
    if (statement.length <= STATEMENT_LENGTH_MAX) store([...new Set([statement, ...load()])].slice(0, STATEMENTS_MAX));
  };
  return { statements, add, clear: () => store([]) };
}
