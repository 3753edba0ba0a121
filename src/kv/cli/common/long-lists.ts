/** Prints JSON or YAML with lists that may not fit in memory. */
import { randomUUID } from 'node:crypto';
import { appendFileSync, createReadStream, openSync, unlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { print, write } from './output.ts';

const MAX_BUFFERED_CHARACTERS = 4 * 1024 * 1024;

/** Collects values, and yields them once as JSON. A long list moves to a temporary file. */
export class SpooledList {
  readonly #lines: string[] = [];
  #characters = 0;
  #fd: number | null = null;

  add(value: unknown): void {
    this.#lines.push(JSON.stringify(value));
    this.#characters += this.#lines.at(-1)!.length;
    if (this.#characters < MAX_BUFFERED_CHARACTERS) return;
    if (this.#fd === null) {
      const path = join(tmpdir(), `quorate-${randomUUID()}`);
      this.#fd = openSync(path, 'wx+', 0o600);
      // Without a name, the file disappears even if the process is killed.
      unlinkSync(path);
    }
    appendFileSync(this.#fd, `${this.#lines.splice(0).map(escaped).join('\n')}\n`);
    this.#characters = 0;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<string> {
    if (this.#fd !== null) yield* createInterface(createReadStream('', { fd: this.#fd, start: 0 }));
    yield* this.#lines;
  }
}

/** JSON allows these characters in a string, but YAML and `readline` reject them or take them for line breaks. */
const escaped = (json: string): string =>
  json.replace(
    /[\x7f-\x9f\u2028\u2029\ufffe\uffff]/g,
    (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );

/**
 * Prints one object with `fields`, which must not be empty, and `lists`. It writes only whole lines.
 * @param lists yield their elements as JSON, which is also valid YAML
 */
export async function printWithLists(
  format: 'json' | 'yaml',
  fields: object,
  lists: Readonly<Record<string, AsyncIterable<string>>>,
): Promise<void> {
  const isJson = format === 'json';
  if (isJson) await write(`${JSON.stringify(fields, null, 2).slice(0, -2)},\n`);
  else await print(format, fields, () => '');
  const names = Object.keys(lists);
  for (const name of names) {
    // Each line is held back until it is known whether a comma follows.
    let [line, separator] = [isJson ? `  "${name}": [` : `${name}: [`, ''];
    for await (const json of lists[name]!) {
      await write(`${line}${separator}\n`);
      [line, separator] = [`    ${escaped(json)}`, ','];
    }
    await write(`${line}${separator && '\n  '}]${isJson && name !== names.at(-1) ? ',' : ''}\n`);
  }
  if (isJson) await write('}\n');
}
