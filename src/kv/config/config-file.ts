/** Reads a YAML configuration file. Errors are one line, with the file name and line number. */
import { readFileSync } from 'node:fs';
import { parseDocument } from 'yaml';
import { decodeUtf8 } from '../api/text/utf8.ts';

export type ConfigFile =
  | { readonly ok: true; readonly data: Readonly<Record<string, unknown>> }
  | { readonly ok: false; readonly error: string };

/** Accepts one YAML 1.2 document without duplicate keys. An empty file is an empty configuration. */
function parseConfigText(name: string, text: string): ConfigFile {
  const document = parseDocument(text, { prettyErrors: true, uniqueKeys: true });
  const problem = document.errors[0] ?? document.warnings[0];
  if (problem !== undefined) {
    const line = problem.linePos?.[0].line;
    const what = (problem.message.split('\n')[0] ?? '').replace(/ at line \d+, column \d+:?$/, '');
    return { ok: false, error: `${name}${line === undefined ? '' : `:${line}`}: invalid YAML: ${what}` };
  }
  let data: unknown;
  try {
    data = document.toJS({ maxAliasCount: 100 });
  } catch (error) {
    return { ok: false, error: `${name}: invalid YAML: ${error instanceof Error ? error.message : String(error)}` };
  }
  if (data === null || data === undefined) return { ok: true, data: {} };
  if (typeof data !== 'object' || Array.isArray(data)) {
    return { ok: false, error: `${name}: must be a mapping, such as "id: n1"` };
  }
  return { ok: true, data: data as Record<string, unknown> };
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
