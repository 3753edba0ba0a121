/**
 * Runs the harness as a child process, including short runs on real clusters. The recovery limit is relaxed because the
 * machine may be loaded.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { readHistory } from '../../src/kv/chaos/checker/history-file.js';
import { clusterForTest } from '../e2e/support/test-cluster.js';
import { Child } from '../support/child.js';
import { temporaryDirectory } from '../support/temporary-directory.js';
import { EXIT } from './exit-codes.js';

const PROGRAM = join(import.meta.dirname, 'main.ts');
const out = temporaryDirectory(afterAll);

const startChaos = (args: readonly string[]) => new Child(process.execPath, ['--import', 'tsx', PROGRAM, ...args]);

async function chaos(args: readonly string[]) {
  const child = startChaos(args);
  return { code: await child.exited, stdout: child.out, stderr: child.err };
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
    const cluster = await clusterForTest({ secure: true });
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
    expect(stdout).toContain('safety checks: all 12 passed');
    expect(stdout).toMatch(/kill:one: kill -9 n\d/);
    expect(stdout).toMatch(/reshard:(split|merge|copy): (grow|shrink|move)/);
    expect(stdout).toContain('members:join: n4 joins');
    expect(readFileSync(join(out, 'timeline.html'), 'utf8')).toContain('OK: no violations');
    const names = ['append', 'counter', 'list', 'register'];
    const multiKey = ['bank', 'txn', 'busy-key', 'watch', 'locks', 'leases', 'redis'];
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
      expect(operations.length, name).toBeGreaterThan(20);
    }
    for (const name of multiKey) {
      const committed = readFileSync(join(out, `history-${name}.jsonl`), 'utf8').match(/"committed"/g);
      expect(committed?.length, name).toBeGreaterThan(20);
    }
  });

  it('reports and leaves no processes after SIGINT', async () => {
    const requested = ['--time=5m', '--nemesis=stop:one', '--workload=bank', '--seed=4', '--network=proxy'];
    const child = startChaos([...requested, '--limit', '60s', '--out', out]);
    await child.prints('SIGSTOP');
    expect(await child.end('SIGINT')).toBe(EXIT.interrupted);
    expect(child.out).toContain('INTERRUPTED: no failures so far');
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
