/** Tests how a run handles a failing workload, against a stub HTTP server. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { HistoryRecorder } from '../../src/kv/chaos/checker/history.js';
import { parseArguments } from './arguments.js';
import { runChaos } from './chaos-run.js';
import type { RunRecord } from './report/run-record.js';
import type { Workload, WorkloadRun } from './workloads/workload.js';

const VIEW = {
  epoch: 1,
  nodes: [],
  shards: [{ id: 's1', slots: '0-16383', slot_count: 16_384, members: [], leader: 'n1', term: 1 }],
  controller: { leader: 'n1', term: 1, members: ['n1'] },
};
const removed: string[] = [];
const server = createServer((req, res) => {
  req.resume();
  const { pathname, searchParams } = new URL(req.url ?? '', 'http://x');
  if (req.method === 'DELETE') removed.push(`${searchParams.get('prefix')}`);
  const body = pathname === '/v1/cluster' ? VIEW : { deleted: 1, more: false };
  res
    .writeHead(200, { 'Content-Type': 'application/json', ETag: '"1"', 'X-Quorate-Epoch': '1' })
    .end(JSON.stringify(body));
});
beforeAll(() => new Promise<void>((resolve) => void server.listen(0, '127.0.0.1', resolve)));
afterAll(() => {
  server.closeAllConnections();
  server.close();
});

const workload = (name: string, parts: Partial<WorkloadRun>): Workload => ({
  name,
  description: name,
  start: () => ({
    history: new HistoryRecorder(),
    prepare: async () => undefined,
    run: async () => undefined,
    finish: async () => undefined,
    check: () => [],
    close: () => undefined,
    ...parts,
  }),
});
const broken = async (): Promise<void> => {
  throw new Error('workload bug');
};

const resultsOf = ({ checks }: RunRecord) => checks.map(({ result }) => result);

describe('a failing workload', () => {
  it.each(['prepare', 'run'] as const)('leaves no keys in an external cluster when %s throws', async (when) => {
    removed.length = 0;
    const { record } = await runWith([workload('broken', { [when]: broken })]);
    expect(record.journal.crashes.map(({ text }) => text)).toEqual([expect.stringContaining('workload bug')]);
    expect(resultsOf(record)).toEqual(['not_run']);
    expect(removed).toEqual([expect.stringMatching(/^chaos\/[^/]+\/$/)]);
  });

  it('does not hide findings of other workloads', async () => {
    const finding = { workload: 'working', message: 'a key is lost' };
    const check = (): never => {
      throw new Error('checker bug');
    };
    const { record } = await runWith([
      workload('broken', { run: broken, check }),
      workload('working', { check: () => [finding] }),
    ]);
    expect(record.findings).toEqual([finding]);
    expect(resultsOf(record)).toEqual(['not_run', 'failed']);
    expect(record.journal.crashes.map(({ text }) => text)).toEqual([
      expect.stringContaining('workload bug'),
      expect.stringContaining('checker bug'),
    ]);
  });
});

it('reports which safety checks ran when the final steps fail', async () => {
  const calls = [{ name: 'put', callMs: 1, returnMs: 2, outcome: 'committed' }] as const;
  const { record } = await runWith([
    workload('a', { calls }),
    workload('b', { calls, finish: broken }),
    workload('c', { calls, finish: broken, needsFinish: true }),
    workload('d', { calls, finish: broken, check: () => [{ workload: 'd', message: 'a key is lost' }] }),
    workload('e', { calls: [{ ...calls[0], outcome: 'unknown' }] }),
  ]);
  expect(resultsOf(record)).toEqual(['passed', 'incomplete', 'not_run', 'failed', 'not_run']);
});

function runWith(workloads: readonly Workload[]): ReturnType<typeof runChaos> {
  const { port } = server.address() as AddressInfo;
  const args = ['--endpoints', `http://127.0.0.1:${port}`, '--time', '1s', '--nemesis', 'none'];
  const parsed = parseArguments(args, () => '1');
  if (parsed.kind !== 'run') throw new Error('invariant: the arguments are valid');
  const plan = {
    nemeses: [],
    skipped: [],
    network: 'proxy',
    smallDisks: false,
    faketime: null,
    replacesNodes: false,
  } as const;
  return runChaos({ ...parsed.options, workloads }, plan, {
    print: () => undefined,
    interrupt: new AbortController().signal,
    onTestbed: () => undefined,
    beforeClose: () => undefined,
  });
}
