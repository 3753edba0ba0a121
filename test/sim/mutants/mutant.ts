/** A mutant is a deliberate bug, applied to one source file in memory. */
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import type { Fault } from '../faults/catalog.ts';
import type { ScenarioName } from '../scenarios/all.ts';

interface Mutation {
  readonly name: string;
  /** The property that the mutant breaks. */
  readonly property: string;
  /** Path relative to the repository root. */
  readonly file: string;
  /** Code that occurs exactly once in the file. A space matches any run of white space. */
  readonly find: string;
  readonly replace: string;
}

export interface TestedMutant extends Mutation {
  /** The deterministic test that must fail. A part of its title is enough. */
  readonly test: readonly [file: string, title: string];
}

export interface SimulatedMutant extends Mutation {
  /** Text that the violation must contain, if the mutant is meant to test one particular check. */
  readonly caughtBy?: string;
  /** The faults that expose the mutant. Every run has exactly these. By default, it has those that its seed draws. */
  readonly faults?: readonly Fault[];
  /** The scenario that exposes the mutant. Every seed runs it, and no other scenario. */
  readonly scenario?: ScenarioName;
  /** Simulated seconds of faults, 60 by default. */
  readonly seconds?: number;
  /** True if only the restore points of a continuous backup expose the mutant. */
  readonly needsPoints?: boolean;
}

export type Mutant = SimulatedMutant | TestedMutant;

export const ROOT = resolve(import.meta.dirname, '../../..');

/** Returns the source with the snippet replaced. Throws unless it matches exactly once. */
export function mutate(source: string, { find, replace }: Pick<Mutant, 'find' | 'replace'>): string {
  const pattern = find.split(/\s+/).map(RegExp.escape).join('\\s+');
  const parts = source.split(new RegExp(pattern));
  if (parts.length !== 2) throw new Error(`expected 1 match, found ${parts.length - 1}: ${find}`);
  return parts.join(replace);
}

/** Returns the mutant's file with the bug applied. Throws if the path or the snippet is out of date. */
export function mutatedFile(mutant: Mutant): { path: string; contents: string } {
  const path = resolve(ROOT, mutant.file);
  return { path, contents: mutate(readFileSync(path, 'utf8'), mutant) };
}

/**
 * True if a violation is only a ReferenceError or TypeError, which shows a broken snippet rather than a detected bug.
 * Some log events carry just the error's message.
 */
export const isCrash = (violation: string): boolean =>
  /ReferenceError|TypeError|is not (defined|a function|iterable)|Cannot (read|set) properties/.test(violation);
