/** Reads a YAML configuration file. Errors are one line, with the file name and line number. */
import { readFileSync } from 'node:fs';
import { type Document, isMap, isScalar, LineCounter, parseDocument, visit } from 'yaml';
import { decodeUtf8 } from '../api/text/utf8.ts';

type Fields = Readonly<Record<string, unknown>>;

export interface ConfigContent {
  readonly data: Fields;
  /** Like `data`, but with every number and boolean as the text that the file has: `02` instead of 2. */
  readonly asWritten: Fields;
  /** Returns the file's name and the line of a field, such as `node.yaml:7`. */
  readonly placeOf: (section: readonly PropertyKey[], field: string) => string;
}

export type ConfigFile = ({ readonly ok: true } & ConfigContent) | { readonly ok: false; readonly error: string };

/** Returns the document's content, with all keys and the selected values as they are written. */
function contentOf(document: Document, isText: (value: unknown) => boolean): unknown {
  const copy = document.clone();
  visit(copy, {
    Scalar(role, node) {
      // A symbol is the merge key of YAML 1.1.
      if (role === 'key' ? typeof node.value !== 'symbol' : isText(node.value)) node.value = node.source;
    },
  });
  return copy.toJS({ maxAliasCount: 100 }) ?? {};
}

/** Accepts one YAML 1.2 document without duplicate keys. An empty file is an empty configuration. */
function parseConfigText(name: string, text: string): ConfigFile {
  const lineCounter = new LineCounter();
  const document = parseDocument(text, {
    lineCounter,
    prettyErrors: false,
    uniqueKeys: (a, b) => isScalar(a) && isScalar(b) && a.source === b.source,
  });
  const placeAt = (offset?: number): string =>
    offset === undefined ? name : `${name}:${lineCounter.linePos(offset).line}`;
  const problem = document.errors[0] ?? document.warnings[0];
  if (problem !== undefined) {
    const what =
      problem.code === 'MULTIPLE_DOCS'
        ? 'a second YAML document begins here; remove it, or give each node a file of its own'
        : `invalid YAML: ${problem.message.split('\n')[0]}`;
    return { ok: false, error: `${placeAt(problem.pos[0])}: ${what}` };
  }
  let data: unknown;
  let asWritten: unknown;
  try {
    data = contentOf(document, () => false);
    asWritten = contentOf(document, (value) => value !== null);
  } catch (error) {
    return { ok: false, error: `${name}: invalid YAML: ${error instanceof Error ? error.message : String(error)}` };
  }
  if (typeof data !== 'object' || Array.isArray(data)) {
    return { ok: false, error: `${name}: must be a mapping, such as "id: n1"` };
  }
  const placeOf: ConfigContent['placeOf'] = (section, field) => {
    const map = document.getIn(section);
    const keys = isMap(map) ? map.items.map(({ key }) => key).filter(isScalar) : [];
    return placeAt(keys.find(({ source }) => source === field)?.range?.[0]);
  };
  return { ok: true, data: data as Fields, asWritten: asWritten as Fields, placeOf };
}

export function readConfigFile(file: string): ConfigFile {
  let text: string;
  try {
    text = decodeUtf8(readFileSync(file), file);
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    if (code === undefined) return { ok: false, error: message };
    const why = code === 'ENOENT' ? 'no such file' : code === 'EISDIR' ? 'is a directory' : code;
    return { ok: false, error: `cannot read configuration file ${file}: ${why}` };
  }
  return parseConfigText(file, text);
}
