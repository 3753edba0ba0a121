/** Runs the dev supervisor as a child process with fake nodes. */
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';
import { afterAll, afterEach, beforeAll, beforeEach, expect } from 'vitest';
import { freePortWith } from '../../../e2e/support/ports.ts';
import { Child } from '../../../support/child.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { cleanEnvironment } from '../run-cli.ts';

const here = (name: string): string => fileURLToPath(new URL(name, import.meta.url));
const HARNESS = join(tmpdir(), `quorate-dev-harness-${process.pid}.mjs`);
const NODE_PROGRAM = [process.execPath, here('fake-dev-node.mjs')];

export let data: string;
const started: Dev[] = [];

/** Gives each test a new `data` path, and stops its processes afterwards. */
export function useDevDirectory(): void {
  // A bundle starts several times faster than the sources.
  beforeAll(async () => {
    await build({
      entryPoints: [here('dev-harness.ts')],
      outfile: HARNESS,
      bundle: true,
      format: 'esm',
      platform: 'node',
      // Loaded only with --secure.
      external: ['*/cert-directory.ts'],
      banner: { js: "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);" },
    });
  });
  afterAll(() => rmSync(HARNESS, { force: true }));

  beforeEach(() => {
    data = join(temporaryDirectory(), 'cluster');
  });

  afterEach(async () => {
    for (const dev of started.splice(0)) await dev.end();
  });
}

/** Polls until the condition holds or the test times out. */
export async function until(what: () => boolean): Promise<void> {
  while (!what()) await new Promise((resolve) => setTimeout(resolve, 20));
}

/** Finds `count` consecutive free HTTP ports with free peer and Redis ports, and returns the first. */
export const freePorts = (count: number): Promise<number> =>
  freePortWith(Array.from({ length: count }, (_, i) => [i, 100 + i, 200 + i]).flat());

export const alive = (pid: number): boolean => {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
};

export class Dev extends Child {
  constructor(options: object, env: Record<string, string> = {}) {
    const flags = JSON.stringify({ data, ...options });
    super(process.execPath, [HARNESS, flags, ...NODE_PROGRAM], { env: cleanEnvironment(env) });
    started.push(this);
  }

  /** Resolves once the supervisor is ready. */
  static async start(...args: ConstructorParameters<typeof Dev>): Promise<Dev> {
    const dev = new Dev(...args);
    await dev.prints('Ctrl-C');
    expect(dev.err).not.toMatch(/^quorate: /m);
    expect(dev.out).toContain('Ctrl-C');
    return dev;
  }
}

export const inNode = (node: string, name: string): string => join(data, node, 'data', name);
export const pidsOf = (node: string): number[] => {
  const file = inNode(node, 'starts');
  return existsSync(file) ? readFileSync(file, 'utf8').trim().split('\n').map(Number) : [];
};
