/** A mutant is a deliberate bug, applied to one source file while the simulator's worker is bundled. */
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import type { Plugin } from 'esbuild';
import type { Fault } from '../faults/catalog.js';

export interface Mutant {
  readonly name: string;
  /** The safety property that the mutant breaks. */
  readonly property: string;
  /** Path relative to the repository root. */
  readonly file: string;
  /** Code that occurs exactly once in the file. A space matches any run of white space. */
  readonly find: string;
  readonly replace: string;
  /** Text that the violation must contain, if the mutant is meant to test one particular check. */
  readonly caughtBy?: string;
  /** The faults that expose the mutant. Seeds that draw all of them are tried before the others. */
  readonly faults?: readonly Fault[];
  /** A seed that has caught the mutant. It is tried first. */
  readonly seed: number;
}

const ROOT = resolve(import.meta.dirname, '../../..');

/** Returns the source with the snippet replaced. Throws unless it matches exactly once. */
export function mutate(source: string, { find, replace }: Pick<Mutant, 'find' | 'replace'>): string {
  const pattern = find.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&').replace(/\s+/g, '\\s+');
  const parts = source.split(new RegExp(pattern));
  if (parts.length !== 2) throw new Error(`expected 1 match, found ${parts.length - 1}: ${find}`);
  return parts.join(replace);
}

/** Returns an esbuild plugin that applies the mutant. Throws if its file or snippet is out of date. */
export function pluginFor(mutant: Mutant): Plugin {
  const file = resolve(ROOT, mutant.file);
  const contents = mutate(readFileSync(file, 'utf8'), mutant);
  return {
    name: mutant.name,
    setup: (build) =>
      build.onLoad({ filter: /\.ts$/ }, ({ path }) => (path === file ? { contents, loader: 'ts' } : null)),
  };
}

/**
 * True if a violation is only a ReferenceError or TypeError, which shows a broken snippet rather than a detected bug.
 * Some log events carry just the error's message.
 */
export const isCrash = (violation: string): boolean =>
  /ReferenceError|TypeError|is not (defined|a function|iterable)|Cannot (read|set) properties/.test(violation);
