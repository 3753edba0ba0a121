/** Builds and runs the Spin verifier for one model variant in a temporary directory. */
import { spawnSync } from 'node:child_process';
import { copyFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Finding, Variant } from './variants.ts';

export const MODEL: string = join(import.meta.dirname, 'move.pml');

export interface Outcome {
  /** `quiet` after an exhaustive search without violations; `unfinished` if a limit was hit. */
  readonly found: Finding;
  readonly states: number;
  readonly seconds: number;
  /** The counterexample, if it was requested or unexpected. */
  readonly run: readonly string[];
}

export interface Limits {
  readonly timeMs: number;
  readonly memoryMib: number;
}

export function missingTools(): string[] {
  return ['spin', 'gcc'].filter((tool) => spawnSync(tool, ['--version']).error !== undefined);
}

/** Maps the model's assertion numbers to their names. */
export function violations(model: string): ReadonlyMap<number, string> {
  const found = model.matchAll(/^#define ([A-Z_]+) +(1\d\d) +\/\*/gm);
  return new Map([...found].map(([, name, number]) => [Number(number), name!]));
}

export function check(variant: Variant, limits: Limits, withRun: boolean): Outcome {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-model-'));
  const begunMs = Date.now();
  try {
    const model = join(import.meta.dirname, variant.model);
    copyFileSync(model, join(folder, 'model.pml'));
    const flags = Object.entries(variant.defines).map(([name, value]) => `-D${name}=${value}`);
    run(folder, 'spin', ['-a', ...flags, 'model.pml'], limits.timeMs);
    run(folder, 'gcc', [...compileFlags(variant, limits), '-o', 'pan', 'pan.c'], limits.timeMs);
    const text = explore(folder, variant, limits);
    const { found, states } = read(text, violations(readFileSync(model, 'utf8')));
    const bad = found !== 'quiet' && found !== 'unfinished';
    const steps = bad && (withRun || found !== variant.expected) ? replay(folder, flags, limits.timeMs) : [];
    return { found, states, seconds: (Date.now() - begunMs) / 1000, run: steps };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** For a small variant, optimizing the verifier would take longer than the search. */
function compileFlags(variant: Variant, limits: Limits): string[] {
  const search = { dfs: ['-DSAFETY'], bfs: ['-DSAFETY', '-DBFS'], cycles: ['-DNP', '-DNOFAIR'] }[variant.search];
  return [variant.small ? '-O0' : '-O2', ...search, '-DCOLLAPSE', '-DVECTORSZ=512', `-DMEMLIM=${limits.memoryMib}`];
}

function run(folder: string, tool: string, args: readonly string[], timeoutMs: number): string {
  const { status, stdout, stderr, error } = spawnSync(tool, args, {
    cwd: folder,
    encoding: 'utf8',
    timeout: timeoutMs,
    maxBuffer: 1 << 28,
  });
  if (status !== 0) throw new Error(`${tool} ${args.join(' ')}: ${error?.message ?? `${stdout}${stderr}`}`);
  return stdout;
}

/** Returns the verifier's output. Its exit code does not reflect violations. */
function explore(folder: string, variant: Variant, limits: Limits): string {
  const sizes = variant.small ? ['-m100000', '-w20'] : ['-m2000000', '-w24'];
  const args = [...sizes, ...(variant.search === 'cycles' ? ['-l'] : [])];
  const { stdout, error } = spawnSync('./pan', args, { cwd: folder, encoding: 'utf8', timeout: limits.timeMs });
  if (error !== undefined && !('code' in error && error.code === 'ETIMEDOUT')) throw error;
  return stdout;
}

export function read(text: string, names: ReadonlyMap<number, string>): { found: Finding; states: number } {
  const states = Number(/(\d+) states, stored/.exec(text)?.[1] ?? 0);
  const errors = /errors: (\d+)/.exec(text)?.[1];
  if (errors === undefined || (errors === '0' && /Search not completed|search depth too small/.test(text)))
    return { found: 'unfinished', states };
  if (errors === '0') return { found: 'quiet', states };
  if (/non-progress cycle/.test(text)) return { found: 'cycle', states };
  const number = /assertion violated .*\((1\d\d)==0\)/.exec(text)?.[1];
  const name = names.get(Number(number));
  if (name === undefined) throw new Error(`unrecognized verifier error:\n${text.slice(0, 500)}`);
  return { found: name, states };
}

/** Returns the model's `printf` lines along the counterexample. */
function replay(folder: string, flags: readonly string[], timeoutMs: number): string[] {
  const text = run(folder, 'spin', ['-t', ...flags, 'model.pml'], timeoutMs);
  return text
    .split('\n')
    .map((line) => line.trim())
    .filter((line) => /^(ctl|txn|[012]|client): |^(driver|shard leader) crashes/.test(line));
}
