/** Tests how a run handles a failing workload, against a stub HTTP server. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { runChaos } from '../../src/kv/chaos/index.ts';
import { EXIT } from '../../src/kv/chaos/report/verdict.ts';
import type { Workload, WorkloadRun } from '../../src/kv/chaos/workloads/workload.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const VIEW = {
  cluster_id: 'c',
  epoch: 1,
  nodes: [],
  rebuilds: [],
  shards: [{ id: 's1', slots: '0-16383', slot_count: 16_384, members: [], leader: 'n1', term: 1 }],
  controller: { leader: 'n1', term: 1, members: ['n1'] },
};
let isDown = false;
const removed = new Set<string>();
const server = createServer((req, res) => {
  req.resume();
  const { pathname, searchParams } = new URL(req.url ?? '', 'http://x');
  if (req.method === 'DELETE' && searchParams.has('prefix')) removed.add(searchParams.get('prefix')!);
  if (isDown && req.method === 'PUT') return void res.writeHead(503).end();
  const body = pathname.startsWith('/v1/cluster') ? VIEW : { deleted: 0, more: false };
  const headers = { 'Content-Type': 'application/json', ETag: '"1"', 'X-Quorate-Epoch': '1', 'X-Quorate-Cluster': 'c' };
  res.writeHead(200, headers).end(JSON.stringify(body));
});
beforeAll(() => new Promise<void>((resolve) => void server.listen(0, '127.0.0.1', resolve)));
afterAll(() => {
  server.closeAllConnections();
  server.close();
});

/** Each step is one call, with the given outcome. Of so many clients, some take a step within the run's one second. */
const workload = (
  name: string,
  run: Partial<WorkloadRun> = {},
  traits: Partial<Workload> = {},
  outcome: 'committed' | 'unknown' = 'committed',
): Workload => ({
  name,
  description: name,
  clients: 20,
  start: ({ log, now, sleep }) => ({
    step: () => sleep(1).then(() => log({ name: 'put', callMs: now(), returnMs: now(), outcome })),
    finish: async () => undefined,
    ...run,
  }),
  ...traits,
});
const broken = async (): Promise<void> => {
  throw new Error('workload bug');
};
const LOST_KEY = { check: () => [{ message: 'a key is lost', evidence: [] }] };

interface Events {
  readonly exit_code: number;
  readonly safety_checks: readonly { result: string }[];
  readonly violations: readonly object[];
  readonly crashes: readonly { text: string }[];
  readonly notes: readonly { text: string }[];
}

const resultsOf = ({ safety_checks }: Events) => safety_checks.map(({ result }) => result);

describe('a failing workload', () => {
  it.each([
    ['prepare', 'notes', EXIT.inconclusive],
    ['step', 'crashes', EXIT.crash],
  ] as const)('leaves no keys in an existing cluster when %s throws', async (when, section, exitCode) => {
    removed.clear();
    const events = await runWith([workload('broken', { [when]: broken })]);
    expect(events[section].map(({ text }) => text)).toEqual([expect.stringContaining('workload bug')]);
    expect([events.exit_code, resultsOf(events)]).toEqual([exitCode, ['inconclusive']]);
    expect([...removed]).toEqual([expect.stringMatching(/^chaos\/[^/]+\/$/)]);
  });

  it('does not hide findings of other workloads', async () => {
    const check = (): never => {
      throw new Error('checker bug');
    };
    const events = await runWith([workload('broken', { step: broken }, { check }), workload('working', {}, LOST_KEY)]);
    expect(events.violations).toMatchObject([{ workload: 'working', message: 'a key is lost' }]);
    expect(resultsOf(events)).toEqual(['not_run', 'failed']);
    expect(events.crashes.map(({ text }) => text)).toEqual([
      expect.stringContaining('workload bug'),
      expect.stringContaining('checker bug'),
    ]);
  });
});

it('reports which safety checks ran when the final steps fail', async () => {
  const events = await runWith([
    workload('a'),
    workload('b', { finish: broken }),
    workload('c', { finish: broken }, { needsFinish: true }),
    workload('d', { finish: broken }, LOST_KEY),
    workload('e', {}, {}, 'unknown'),
  ]);
  expect(resultsOf(events)).toEqual(['passed', 'incomplete', 'not_run', 'failed', 'inconclusive']);
});

it('reports a cluster that does not recover as that, although a client still waits for it', async () => {
  isDown = true;
  const events = await runWith([workload('waiting', { step: () => new Promise(() => undefined) })], 1_000).finally(
    () => {
      isDown = false;
    },
  );
  expect(events).toMatchObject({ exit_code: EXIT.noProgress, crashes: [] });
});

async function runWith(workloads: readonly Workload[], limitMs = 60_000): Promise<Events> {
  const endpoints = [`http://127.0.0.1:${(server.address() as AddressInfo).port}`];
  const never = new AbortController().signal;
  let events: object | undefined;
  await runChaos(
    {
      cluster: { kind: 'existing', endpoints, ca: undefined, token: undefined, clusterId: undefined, commands: null },
      ...{ workloads, nemeses: [], background: [], timeMs: 1_000, limitMs, seed: '1', keys: 1, command: '' },
      out: temporaryDirectory(),
    },
    {
      ...{ program: { main: '', flags: [], variables: {} }, interrupt: never, force: never },
      print: () => undefined,
      makeDirectory: () => undefined,
      confirm: () => Promise.reject(new Error('nothing needs a confirmation')),
      async report(fields) {
        events = fields;
      },
    },
  );
  return events as Events;
}
