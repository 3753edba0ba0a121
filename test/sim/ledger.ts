/**
 * How much of the final code has been simulated: one line a run in `ledger.jsonl`, with the hash of the code of `src/` that it
 * ran. Only lines of the present hash count for anything.
 *
 * That code is every module of `src/` that has a part in a worker's bundle, as it is compiled. So what is simulated for hours
 * stays so when a comment changes, or what no simulator ever runs: the command line, LevelDB's engine, TCP. `sideEffects` in `package.json`
 * has the bundler leave out what is imported and not used.
 *
 *   line := {"src", "test", "date", "seconds", "from", "seeds", "failed": [seed…], "simulated_s", "cpu_s"}
 */
import { createHash } from 'node:crypto';
import { appendFileSync, existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { build, transform } from 'esbuild';
import { WORKER_BUNDLE } from './worker-bundle.js';

const LEDGER = join(import.meta.dirname, 'ledger.jsonl');
const ROOT = join(import.meta.dirname, '..', '..');

export interface LedgerLine {
  /** Hash of the code of `src/` that ran, and of the simulator that ran it. */
  readonly src: string;
  readonly test: string;
  readonly date: string;
  /** Simulated seconds of faults for each seed. */
  readonly seconds: number;
  /** The first seed; the others follow it. */
  readonly from: number;
  readonly seeds: number;
  readonly failed: readonly number[];
  readonly simulated_s: number;
  readonly cpu_s: number;
}

/** The first twelve hexadecimal digits. */
function hashOf(parts: Iterable<string | Uint8Array>): string {
  const hash = createHash('sha256');
  for (const part of parts) hash.update(part);
  return hash.digest('hex').slice(0, 12);
}

/** Modules of `src/` that a worker runs, by path from the root. Those that hold nothing but types, or that nobody uses, have no part in it. */
export async function simulatedModules(): Promise<string[]> {
  const { metafile } = await build({ ...WORKER_BUNDLE, outdir: 'unwritten', write: false, metafile: true });
  const [output] = Object.values(metafile.outputs);
  return Object.entries(output!.inputs)
    .flatMap(([path, { bytesInOutput }]) => (path.startsWith('src/') && bytesInOutput > 0 ? [path] : []))
    .sort();
}

/** TypeScript as it runs: without types, comments and white space. */
export async function compiled(source: string): Promise<string> {
  const { code } = await transform(source, {
    loader: 'ts',
    target: 'node20',
    minifyWhitespace: true,
    legalComments: 'none',
  });
  return code;
}

async function hashOfSimulated(): Promise<string> {
  const parts = (await simulatedModules()).map(async (path) => [
    `${path}\0`,
    await compiled(readFileSync(join(ROOT, path), 'utf8')),
  ]);
  return hashOf((await Promise.all(parts)).flat());
}

function hashOfSimulator(): string {
  const files = readdirSync(import.meta.dirname, { recursive: true, encoding: 'utf8' }).filter((name) =>
    /\.ts$/.test(name),
  );
  return hashOf(files.sort().flatMap((name) => [`${name}\0`, readFileSync(join(import.meta.dirname, name))]));
}

export const currentHashes = async (): Promise<Pick<LedgerLine, 'src' | 'test'>> => ({
  src: await hashOfSimulated(),
  test: hashOfSimulator(),
});

export function enter(line: LedgerLine): void {
  appendFileSync(LEDGER, `${JSON.stringify(line)}\n`);
}

export interface LedgerTotal {
  readonly seeds: number;
  readonly simulated_s: number;
  readonly failed: readonly number[];
}

/** Of `src/` as it is now. A seed that several runs have played counts once, as the last one found it: the simulator may have been wrong before. */
export function totalOf(text: string, src: string): LedgerTotal {
  const seeds = new Set<number>();
  const failed = new Set<number>();
  let simulatedSeconds = 0;
  for (const line of text.split('\n')) {
    if (line === '') continue;
    const entry = JSON.parse(line) as LedgerLine;
    if (entry.src !== src) continue;
    for (let seed = entry.from; seed < entry.from + entry.seeds; seed++) {
      seeds.add(seed);
      failed.delete(seed);
    }
    for (const seed of entry.failed) failed.add(seed);
    simulatedSeconds += entry.simulated_s;
  }
  return { seeds: seeds.size, simulated_s: simulatedSeconds, failed: [...failed] };
}

export const ledgerText = (): string => (existsSync(LEDGER) ? readFileSync(LEDGER, 'utf8') : '');
