/** The version of this build. */
import { createRequire } from 'node:module';

export function readVersion(): string {
  // The package refers to itself by name, because the source and the bundle lie at different depths.
  return (createRequire(import.meta.url)('quorate/package.json') as { version: string }).version;
}
