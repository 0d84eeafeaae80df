import "./ui/theme.css";
import "./ui/components.css";
import "./ui/unsaved.ts";
import { render } from "preact";
import { App } from "./shell/App.tsx";

render(<App />, document.body.appendChild(document.createElement("div")));
