/**
 * Runs the harness as a child process, including short runs on real clusters. The recovery limit is relaxed because the
 * machine may be loaded.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import { readHistory } from '../checker/history-file.js';
import { LocalCluster } from '../e2e/support/local-cluster.js';
import { EXIT } from './exit-codes.js';

const PROGRAM = join(import.meta.dirname, 'main.ts');
const out = mkdtempSync(join(tmpdir(), 'quorate-chaos-test-'));
const children = new Set<ChildProcess>();
afterAll(() => {
  // Children remain only after a failed test. Their nodes exit with them.
  for (const child of children) child.kill('SIGKILL');
  rmSync(out, { recursive: true, force: true });
});

interface ProcessResult {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** `during` receives the accumulated stdout after each chunk. */
function chaos(
  args: readonly string[],
  during: (stdout: string, kill: (signal: NodeJS.Signals) => void) => void = () => undefined,
): Promise<ProcessResult> {
  const child = spawn(process.execPath, ['--import', 'tsx', PROGRAM, ...args], { stdio: ['ignore', 'pipe', 'pipe'] });
  children.add(child);
  child.once('close', () => children.delete(child));
  let [stdout, stderr] = ['', ''];
  child.stdout.on('data', (chunk: Buffer) => {
    stdout += chunk.toString();
    during(stdout, (signal) => child.kill(signal));
  });
  child.stderr.on('data', (chunk: Buffer) => {
    stderr += chunk.toString();
  });
  return new Promise((resolve, reject) => {
    child.once('error', reject);
    child.once('close', (code) => resolve({ code, stdout, stderr }));
  });
}

describe('npm run chaos', () => {
  it('exits 2 with a one-line usage error', async () => {
    const { code, stdout, stderr } = await chaos(['--nemesis', 'earthquake']);
    expect([code, stdout]).toEqual([EXIT.usage, '']);
    expect(stderr).toMatch(/^chaos: --nemesis earthquake: unknown name; .*\n$/);
  });

  it('treats unreachable endpoints as a usage error', async () => {
    const { code, stdout, stderr } = await chaos(['--endpoints', 'http://127.0.0.1:1', '--out', out]);
    expect([code, stdout, stderr]).toEqual([
      EXIT.usage,
      '',
      expect.stringMatching(/^chaos: --endpoints: .*127\.0\.0\.1:1.*\n$/),
    ]);
  });

  it('tests a secure cluster, given its CA and a token', async () => {
    const cluster = await LocalCluster.start({ secure: true });
    onTestFinished(() => cluster.close());
    const certs = join(cluster.dir, 'certs');
    const args = [
      `--endpoints=${cluster.endpoints}`,
      `--ca=${certs}/ca.crt`,
      '--time=3s',
      '--limit=60s',
      `--out=${cluster.dir}/report`,
    ];
    expect(await chaos(args)).toMatchObject({ code: EXIT.usage, stderr: expect.stringContaining('token') });
    const { code, stdout } = await chaos([...args, `--token-file=${certs}/root.token`, '--nemesis=members']);
    expect(code, stdout).toBe(EXIT.ok);
    expect(stdout).toMatch(/register +[1-9]/);
  });

  it('lists nemeses and workloads', async () => {
    const { code, stdout } = await chaos(['--list']);
    expect(code).toBe(EXIT.ok);
    for (const name of ['kill:all', 'partition:bridge', 'disk-full', 'clock', 'reshard', 'members', 'bank'])
      expect(stdout).toContain(`  ${name} `);
  });

  it('passes under kills, reshards and joins, and writes the report files', async () => {
    // The locks workload takes its turns one after another, and needs this long for a history of some length.
    const requested = ['--time', '30s', '--nemesis', 'kill:one,reshard,members', '--seed', '3', '--network', 'proxy'];
    const { code, stdout, stderr } = await chaos([...requested, '--limit', '60s', '--out', out]);
    expect({ code, stdout: stdout.includes('OK: no violations'), stderr }, stdout).toEqual({
      code: EXIT.ok,
      stdout: true,
      stderr: '',
    });
    expect(stdout).toContain('safety checks: all 10 passed');
    expect(stdout).toMatch(/kill:one: kill -9 n\d/);
    expect(stdout).toMatch(/reshard:(split|merge|copy): (grow|shrink|move)/);
    expect(stdout).toContain('members:join: n4 joins');
    expect(readFileSync(join(out, 'timeline.html'), 'utf8')).toContain('OK: no violations');
    const names = ['append', 'counter', 'list', 'register'];
    const multiKey = ['bank', 'txn', 'watch', 'locks', 'leases'];
    expect(readdirSync(out).sort()).toEqual(
      [
        'events.json',
        'history-list-scans.jsonl',
        'timeline.html',
        ...[...names, ...multiKey].map((name) => `history-${name}.jsonl`),
      ].sort(),
    );
    for (const name of names) {
      const operations = readHistory(readFileSync(join(out, `history-${name}.jsonl`), 'utf8'));
      expect(operations.length, name).toBeGreaterThan(0);
    }
    for (const name of multiKey) {
      const committed = readFileSync(join(out, `history-${name}.jsonl`), 'utf8').match(/"committed"/g);
      expect(committed?.length, name).toBeGreaterThan(0);
    }
  });

  it('reports and leaves no processes after SIGINT', async () => {
    const requested = [
      '--time',
      '5m',
      '--nemesis',
      'stop:one',
      '--workload',
      'bank',
      '--seed',
      '4',
      '--network',
      'proxy',
    ];
    let signaled = false;
    const { code, stdout } = await chaos([...requested, '--limit', '60s', '--out', out], (printed, kill) => {
      if (signaled || !printed.includes('SIGSTOP')) return;
      signaled = true;
      kill('SIGINT');
    });
    expect(code).toBe(EXIT.interrupted);
    expect(stdout).toContain('INTERRUPTED: no failures so far');
    const mine = readdirSync('/proc')
      .filter((pid) => /^\d+$/.test(pid))
      .filter((pid) => parentOf(pid) === 1 && commandOf(pid).includes('dist/kv/cli/main.js node'));
    expect(mine.filter((pid) => commandOf(pid).includes(process.cwd()))).toEqual([]);
  });
});

function readProc(pid: string, name: string): string {
  try {
    return readFileSync(`/proc/${pid}/${name}`, 'utf8');
  } catch {
    return '';
  }
}
const commandOf = (pid: string): string => readProc(pid, 'cmdline').replaceAll('\0', ' ');
const parentOf = (pid: string): number => Number(/^PPid:\s+(\d+)/m.exec(readProc(pid, 'status'))?.[1] ?? -1);
