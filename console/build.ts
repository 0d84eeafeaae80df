// Bundles src/ into a directory that a node can serve. Usage: node build.ts [--watch] [DIRECTORY]
//
// The default directory is dist/, which is checked in and embedded in the binary. The output depends only on the source
// and the lock file, so that a test can compare the two.

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { context, type Metafile, type OutputFile } from "esbuild";

const ROOT = import.meta.dirname;
const ENTRY = "src/main.tsx";
const ASSETS = "/console/assets";

const { values, positionals } = parseArgs({ options: { watch: { type: "boolean" } }, allowPositionals: true });
const directory = resolve(positionals[0] ?? join(ROOT, "dist"));

function write(files: OutputFile[], { inputs, outputs }: Metafile) {
  const [script, entry] = Object.entries(outputs).find(([, output]) => output.entryPoint === ENTRY) ?? [];
  const icon = files.find((file) => basename(file.path).startsWith("logo-"));
  if (!script || !entry?.cssBundle || !icon) throw new Error(`${ENTRY} must import a style sheet and the icon`);
  const styles = basename(entry.cssBundle);
  rmSync(join(directory, "assets"), { recursive: true, force: true });
  mkdirSync(join(directory, "assets"), { recursive: true });
  // The entry's style sheet includes the styles of all chunks, so the chunks' own copies are never loaded.
  for (const file of files.filter(({ path }) => !path.endsWith(".css") || basename(path) === styles)) {
    writeFileSync(join(directory, "assets", basename(file.path)), file.contents);
  }
  const url = (path: string) => `${ASSETS}/${basename(path)}`;
  const chunks = entry.imports.filter(({ kind }) => kind === "import-statement");
  const tags = [
    `<link rel="icon" href="${url(icon.path)}">`,
    `<link rel="stylesheet" href="${url(styles)}">`,
    ...chunks.map(({ path }) => `<link rel="modulepreload" href="${url(path)}">`),
    `<script type="module" src="${url(script)}"></script>`,
  ];
  const page = readFileSync(join(ROOT, "src/index.html"), "utf8");
  writeFileSync(join(directory, "index.html"), page.replace("<!-- assets -->", tags.join("\n    ")));
  writeFileSync(join(directory, "assets/licenses.txt"), licenses(Object.keys(inputs)));
}

/** Returns the licences of the npm packages that the bundled files belong to. */
function licenses(files: string[]): string {
  const folders = files.flatMap((file) => file.match(/^.*node_modules\/(@[^/]+\/)?[^/]+/)?.[0] ?? []);
  const sections = [...new Set(folders)].sort().map((folder) => {
    const { name, version, license } = JSON.parse(readFileSync(join(ROOT, folder, "package.json"), "utf8"));
    const file = readdirSync(join(ROOT, folder)).find((name) => /^licen[cs]e/i.test(name));
    return `${name} ${version} (${license})\n\n${file ? readFileSync(join(ROOT, folder, file), "utf8").trim() : ""}`;
  });
  return `${sections.join(`\n\n${"-".repeat(80)}\n\n`)}\n`;
}

const bundler = await context({
  absWorkingDir: ROOT,
  entryPoints: [ENTRY],
  outdir: "dist/assets",
  entryNames: "[name]-[hash]",
  publicPath: ASSETS,
  loader: { ".svg": "file" },
  bundle: true,
  splitting: true,
  format: "esm",
  target: ["chrome123", "firefox124", "safari17.5"],
  minify: !values.watch,
  legalComments: "none",
  metafile: true,
  write: false,
  logLevel: "warning",
  plugins: [
    {
      name: "write",
      setup: (build) =>
        build.onEnd(({ errors, outputFiles, metafile }) => {
          if (errors.length === 0 && outputFiles && metafile) write(outputFiles, metafile);
        }),
    },
  ],
});
if (values.watch) {
  await bundler.watch();
} else {
  await bundler.rebuild().finally(() => bundler.dispose());
}
