// Parses the XML that nodes write for the query protocol (node/core/aws/src/query/xml.rs).
// DOMParser is not available, because the page requires Trusted Types.

import { XmlElement as ParsedElement, parseXml as parseDocument, XmlText } from "@rgrove/parse-xml";

export interface XmlElement {
  name: string;
  text: string;
  children: XmlElement[];
}

function convert({ name, children }: ParsedElement): XmlElement {
  return {
    name,
    text: children.map((node) => (node instanceof XmlText ? node.text : "")).join(""),
    children: children.filter((node) => node instanceof ParsedElement).map(convert),
  };
}

/** Returns the root element. Throws if the text is malformed or incomplete, or has a doctype like a proxy's page. */
export function parseXml(xml: string): XmlElement {
  try {
    const [first] = parseDocument(xml, { preserveDocumentType: true }).children;
    if (!(first instanceof ParsedElement)) throw new Error("The document does not start with an element.");
    return convert(first);
  } catch (cause) {
    throw new Error("The response is not valid XML. Check any proxy between the browser and the node.", { cause });
  }
}

/** Returns the descendant at a path of element names, or `undefined` if there is none. */
export function child(element: XmlElement | undefined, ...path: string[]): XmlElement | undefined {
  return path.reduce((parent, name) => parent?.children.find((other) => other.name === name), element);
}

/** Returns the text of the descendant at `path`, or "" if there is none. */
export function textOf(element: XmlElement | undefined, ...path: string[]): string {
  return child(element, ...path)?.text ?? "";
}

/** Returns the children called `name`, which is how S3 writes most lists. */
export function childrenNamed(element: XmlElement | undefined, name: string): XmlElement[] {
  return element?.children.filter((other) => other.name === name) ?? [];
}

/** Returns the members of the list `name`. A missing list is empty. */
export function members(element: XmlElement | undefined, name: string): XmlElement[] {
  return child(element, name)?.children ?? [];
}
