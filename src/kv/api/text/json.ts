/** Parses JSON input without quoting it in errors. The parser's own message has a part of the text, which may be secret. */

/** @param name begins the error message, such as a file name or `line 7` */
export function parseJsonText(text: string, name: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    const offset = / at position (\d+)(?: \(line \d+ column \d+\))?$/.exec((error as Error).message)?.[1];
    const lines = text.slice(0, Number(offset)).split('\n');
    const line = lines.length > 1 ? `line ${lines.length}, ` : '';
    const place = offset === undefined ? '' : ` at ${line}column ${lines.at(-1)!.length + 1}`;
    throw new Error(`${name}: is not valid JSON${place}`);
  }
}
