/** The version of this build. */
import { readFileSync } from 'node:fs';

export function readVersion(): string {
  // The bundle in `dist/kv/lib` is at the same depth as this file.
  const file = new URL('../../../package.json', import.meta.url);
  return (JSON.parse(readFileSync(file, 'utf8')) as { version: string }).version;
}
