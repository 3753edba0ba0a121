/** Runs `quorate chaos --endpoints` on clusters that hold other data. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { EXIT } from '../../src/kv/chaos/report/verdict.ts';
import { type LocalCluster, until } from '../e2e/support/local-cluster.ts';
import { clusterForTest, outputOf } from '../e2e/support/test-cluster.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { chaos, eventsIn, RELAXED, startChaos } from './run-command.ts';

/** Includes a key that looks like one of another run. */
const KEYS = ['chaos/1-other/key', ...Array.from({ length: 500 }, (_, i) => `users/${i}`)];

async function clusterWithData(): Promise<LocalCluster> {
  const cluster = await clusterForTest({ shards: 3 });
  await cluster.connect().batch(KEYS.map((key) => ({ op: 'put', key, value: key }) as const));
  return cluster;
}

async function stateOf(cluster: LocalCluster) {
  const client = cluster.connect();
  const keys: string[] = [];
  for await (const { key, value, version } of client.list()) keys.push(`${key} ${value} ${version}`);
  // A node can lag behind the last plan, so the map is taken from the one that is furthest.
  const maps = await Promise.all(
    cluster.endpoints.map((url) => cluster.connect({ endpoints: [url], direct: false }).admin.map()),
  );
  const { shards } = maps.reduce((a, b) => (b.epoch > a.epoch ? b : a));
  return {
    keys,
    shards: shards.map(({ members, ...shard }) => ({ ...shard, preferred: members[0], members: members.toSorted() })),
  };
}

const argsOf = (cluster: LocalCluster, out: string): string[] => [
  `--endpoints=${cluster.endpoints}`,
  `--out=${out}`,
  '--keys=200',
  RELAXED,
];

async function killAfterSplit(cluster: LocalCluster, out: string): Promise<void> {
  const killed = startChaos([...argsOf(cluster, out), '--time=5m', '--nemesis=reshard', '--workload=bank']);
  await killed.prints('reshard:split');
  await killed.end('SIGKILL');
  await until('the split', 120_000, async () => (await cluster.connect().admin.planStatus())?.state === 'done');
}

it("leaves only the counters of its logs by default, and runs the operator's commands", async () => {
  const [cluster, out] = [await clusterWithData(), temporaryDirectory()];
  const before = await stateOf(cluster);
  const quiet = await chaos([...argsOf(cluster, out), '--time=3s']);
  expect(quiet.code, quiet.stdout).toBe(EXIT.ok);
  expect(quiet.stdout).toContain('failures of nodes: none was injected');

  const pids = cluster.nodes.map(({ id, process }) => `${id}=${process!.pid}`).join(' ');
  const signal = (name: string): string => `${pids}; eval "kill -${name} \\$$CHAOS_NODE"`;
  const faulty = await chaos([
    ...argsOf(cluster, out),
    '--time=10s',
    `--fault=${signal('STOP')}`,
    `--heal=${signal('CONT')}`,
  ]);
  expect(faulty.code, faulty.stdout).toBe(EXIT.ok);
  expect(eventsIn(out).faults[0]).toMatchObject({ nemesis: 'command', recovered: true });

  const mistyped = await chaos([...argsOf(cluster, out), '--time=1m', '--fault=no-such-command', '--heal=echo healed']);
  expect(mistyped.code, mistyped.stdout).toBe(EXIT.crash);
  expect(readFileSync(join(out, 'commands.log'), 'utf8')).toMatch(/not found.*^healed$/ms);
  const { keys, shards } = await stateOf(cluster);
  const isCounter = (line: string): boolean => /^chaos\/[^/]+\/logs\/log-[abc]\{[^}]+\} \d+ \d+$/.test(line);
  expect({ keys: keys.filter((line) => !isCounter(line)), shards }).toEqual(before);
  expect(keys.some(isCounter)).toBe(true);
  expect(await cluster.connect().admin.planStatus()).toBeNull();
});

it('returns every slot and leader, also after a SIGKILL in the middle of a split', async () => {
  const [cluster, out] = [await clusterWithData(), temporaryDirectory()];
  const before = await stateOf(cluster);
  const args = [...argsOf(cluster, out), '--time=5m', '--nemesis=reshard,members', '--workload=plain,bank,locks'];
  const stopped = startChaos(args);
  await stopped.prints('reshard:copy: move slots');
  expect(stopped.err).toMatch(/will change the cluster .*3 shards, \d+ keys/);
  expect(await stopped.end('SIGINT'), stopped.out).toBe(EXIT.interrupted);
  expect(stopped.out).toMatch(/reshard:split.*reshard:merge/s);
  expect(await stateOf(cluster)).toEqual(before);

  const killed = startChaos(args);
  await killed.prints('reshard:split');
  expect(await chaos(['cleanup', out])).toMatchObject({ code: EXIT.usage, stderr: expect.stringContaining('in use') });
  await killed.end('SIGKILL');
  expect(await chaos(args)).toMatchObject({ code: EXIT.usage });
  expect(await chaos(['cleanup', out])).toMatchObject({
    code: EXIT.ok,
    stdout: expect.stringMatching(/cleaned up\n$/),
  });
  expect(await stateOf(cluster)).toEqual(before);
  expect(await chaos(['cleanup', out])).toMatchObject({ code: EXIT.ok, stdout: expect.stringMatching(/^nothing/) });
});

it("removes its shard and keeps someone else's move", async () => {
  const [cluster, out] = [await clusterWithData(), temporaryDirectory()];
  await killAfterSplit(cluster, out);
  const { admin } = cluster.connect();
  const { home } = JSON.parse(readFileSync(join(out, 'cleanup.json'), 'utf8')).displaced;
  const [from, to] = (await admin.map({ epoch: 1 })).shards.filter(({ id }) => id !== home);
  const slot = from!.slots.split('-')[0]!;
  await outputOf(cluster, ['move', `--slots=${slot}`, `--to=${to!.id}`, '--watch']);
  expect(await chaos(['cleanup', out])).toMatchObject({ code: EXIT.ok });
  const { shards } = await stateOf(cluster);
  expect(shards.map(({ id }) => id)).toEqual(['s1', 's2', 's3']);
  expect(shards.find(({ id }) => id === from!.id)!.slots).toBe(from!.slots.replace(slot, String(Number(slot) + 1)));
});

it("does not undo someone else's reshard", async () => {
  const [cluster, out] = [await clusterWithData(), temporaryDirectory()];
  await killAfterSplit(cluster, out);
  await outputOf(cluster, ['reshard', '--shards=5', '--fast', '--watch']);
  const { shards } = await stateOf(cluster);
  const stdout = expect.stringContaining('resharded by someone else');
  expect(await chaos(['cleanup', out])).toMatchObject({ code: EXIT.noProgress, stdout });
  expect(await stateOf(cluster)).toEqual({ shards, keys: KEYS.toSorted().map((key) => `${key} ${key} 1`) });
});

it('tests a secure cluster, given its CA and a token', async () => {
  const cluster = await clusterForTest({ secure: true });
  const certs = join(cluster.dir, 'certs');
  const args = [...argsOf(cluster, temporaryDirectory()), `--ca=${certs}/ca.crt`, '--time=5s'];
  expect(await chaos(args)).toMatchObject({ code: EXIT.usage, stderr: expect.stringContaining('token') });
  const { code, stdout } = await chaos([...args, `--token-file=${certs}/root.token`, '--nemesis=members']);
  expect(code, stdout).toBe(EXIT.ok);
  expect(stdout).toMatch(/register +[1-9]/);
});
