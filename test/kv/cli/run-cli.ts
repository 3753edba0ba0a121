/** Runs the built CLI as a child process. */
import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PROGRAM } from '../../e2e/support/program.ts';

export interface CliResult {
  readonly exit: number | null;
  readonly out: string;
  readonly bytes: Buffer;
  readonly err: string;
}

export interface RunOptions {
  readonly stdin?: string | Uint8Array;
  readonly env?: NodeJS.ProcessEnv;
}

/** The current environment without variables that affect the CLI. */
export function cleanEnvironment(extra: NodeJS.ProcessEnv = {}): NodeJS.ProcessEnv {
  const env: NodeJS.ProcessEnv = {};
  for (const [name, value] of Object.entries(process.env)) {
    if (!/^(QUORATE_(?!LEVELDB$)|NO_COLOR$|FORCE_COLOR$|CI$|NODE_OPTIONS$|VITEST)/.test(name)) env[name] = value;
  }
  return { ...env, ...extra };
}

/** An empty working directory, so that `quorate dev` never finds a developer's own cluster. */
const EMPTY = mkdtempSync(join(tmpdir(), 'quorate-cli-'));
process.once('exit', () => rmSync(EMPTY, { recursive: true, force: true }));

export function runCli(args: readonly string[], { stdin = '', env = {} }: RunOptions = {}): Promise<CliResult> {
  return new Promise((resolve, reject) => {
    const child = spawn(process.execPath, [PROGRAM, ...args], { env: cleanEnvironment(env), cwd: EMPTY });
    const out: Buffer[] = [];
    const err: Buffer[] = [];
    child.stdout.on('data', (chunk: Buffer) => out.push(chunk));
    child.stderr.on('data', (chunk: Buffer) => err.push(chunk));
    child.once('error', reject);
    child.once('close', (exit) => {
      const bytes = Buffer.concat(out);
      resolve({ exit, out: bytes.toString(), bytes, err: Buffer.concat(err).toString() });
    });
    child.stdin.on('error', () => undefined);
    child.stdin.end(stdin);
  });
}
