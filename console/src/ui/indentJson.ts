/** Bounds the result's size, which would otherwise grow with the square of the depth. */
const DEPTH_MAX = 20;

/** Indents JSON without converting its numbers, which would round them. Returns other text unchanged. */
export function indentJson(text: string): string {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const lineBreak = () => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if (/^[{[,]$/.test(token)) return token + lineBreak();
    if (/^[}\]]$/.test(token)) return lineBreak() + token;
    return token === ":" ? ": " : token.trim();
  });
}
