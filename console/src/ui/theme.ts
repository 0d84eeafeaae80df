import { Store } from "../api/store.ts";

export type Theme = "light" | "dark";

const STORAGE_KEY = "stator.theme";
const prefersDark = matchMedia("(prefers-color-scheme: dark)");
const systemTheme = (): Theme => (prefersDark.matches ? "dark" : "light");

/** The current theme. It follows the system unless the user has chosen the other one. */
export const theme = new Store<Theme>(systemTheme());

function apply() {
  const chosen = localStorage.getItem(STORAGE_KEY);
  const current = chosen === "light" || chosen === "dark" ? chosen : systemTheme();
  document.documentElement.style.colorScheme = current;
  theme.set(current);
}

export function toggleTheme() {
  const next = theme.get() === "dark" ? "light" : "dark";
  if (next === systemTheme()) localStorage.removeItem(STORAGE_KEY);
  else localStorage.setItem(STORAGE_KEY, next);
  apply();
}

/** Returns the current value of a colour from theme.css, such as "--accent", for drawing on a canvas. */
export function resolveColor(variable: string): string {
  const probe = document.body.appendChild(document.createElement("span"));
  probe.style.color = `var(${variable})`;
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}

prefersDark.addEventListener("change", apply);
apply();
