/** Runs the dev supervisor as a child process with fake nodes. */
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';
import { afterAll, afterEach, beforeAll, beforeEach, expect } from 'vitest';
import { cleanEnvironment } from '../run-cli.js';

const here = (name: string): string => fileURLToPath(new URL(name, import.meta.url));
const HARNESS = join(tmpdir(), `quorate-dev-harness-${process.pid}.mjs`);
const NODE_PROGRAM = [process.execPath, here('fake-dev-node.mjs')];

let scratch: string;
export let data: string;
const started: Dev[] = [];
const servers: Server[] = [];

/** Gives each test a new `data` path, and stops its processes afterwards. */
export function useDevDirectory(): void {
  // A bundle starts several times faster than the sources under tsx.
  beforeAll(async () => {
    await build({
      entryPoints: [here('dev-harness.ts')],
      outfile: HARNESS,
      bundle: true,
      format: 'esm',
      platform: 'node',
      // Loaded only with --secure, and depends on a native addon.
      external: ['*/cert-directory.js'],
      banner: { js: "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);" },
    });
  });
  afterAll(() => rmSync(HARNESS, { force: true }));

  beforeEach(() => {
    scratch = mkdtempSync(join(tmpdir(), 'quorate-dev-'));
    data = join(scratch, 'cluster');
  });

  afterEach(async () => {
    for (const dev of started.splice(0)) await dev.end();
    for (const server of servers.splice(0)) await new Promise((resolve) => server.close(resolve));
    rmSync(scratch, { recursive: true, force: true });
  });
}

/** Polls until the condition holds or the test times out. */
export async function until(what: () => boolean): Promise<void> {
  while (!what()) await new Promise((resolve) => setTimeout(resolve, 20));
}

export function occupy(port: number): Promise<Server> {
  return new Promise((resolve, reject) => {
    const server = createServer();
    servers.push(server);
    server.once('error', reject);
    server.listen(port, '127.0.0.1', () => resolve(server));
  });
}

/** Finds `count` consecutive free HTTP ports with free peer and Redis ports, and returns the first. */
export async function freePorts(count: number): Promise<number> {
  for (let port = 21_000 + (process.pid % 200) * 50; ; port += 10) {
    const held: Server[] = [];
    try {
      for (let i = 0; i < count; i++) for (const offset of [0, 100, 200]) held.push(await occupy(port + offset + i));
      return port;
    } catch {
      // In use; try the next range.
    } finally {
      for (const server of held) await new Promise((resolve) => server.close(resolve));
      servers.length = 0;
    }
  }
}

export const alive = (pid: number): boolean => {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
};

export class Dev {
  out = '';
  err = '';
  readonly child: ChildProcess;
  readonly #exited: Promise<number | null>;

  constructor(options: object, env: Record<string, string> = {}) {
    const flags = JSON.stringify({ data, ...options });
    this.child = spawn(process.execPath, [HARNESS, flags, ...NODE_PROGRAM], {
      env: cleanEnvironment(env),
    });
    this.child.stdout?.on('data', (chunk: Buffer) => {
      this.out += chunk;
    });
    this.child.stderr?.on('data', (chunk: Buffer) => {
      this.err += chunk;
    });
    this.#exited = new Promise((resolve) => this.child.once('close', (code) => resolve(code)));
    started.push(this);
  }

  async ready(): Promise<void> {
    await until(() => this.out.includes('Ctrl-C') || this.child.exitCode !== null);
    expect(this.err).toBe(this.err.replace(/^quorate: .*$/m, ''));
    expect(this.out).toContain('Ctrl-C');
  }

  exited(): Promise<number | null> {
    return this.#exited;
  }

  async end(): Promise<number | null> {
    if (this.child.exitCode === null && this.child.signalCode === null) this.child.kill('SIGTERM');
    return this.#exited;
  }
}

export const inNode = (node: string, name: string): string => join(data, node, 'data', name);
export const pidsOf = (node: string): number[] => {
  const file = inNode(node, 'starts');
  return existsSync(file) ? readFileSync(file, 'utf8').trim().split('\n').map(Number) : [];
};
