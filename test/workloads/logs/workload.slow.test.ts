import { expect, it } from 'vitest';
import type { Call } from '../../../src/kv/chaos/workloads/calls.ts';
import { logs, logsChecker } from '../../../src/kv/chaos/workloads/logs/workload.ts';
import { LEVEL_5 } from '../../../src/shardctrl/index.ts';
import { simulate } from '../../integration/client/tapped-client.ts';
import { upgrade } from '../../integration/logs/helpers.ts';
import { runContinuously } from '../continuously.ts';

it.each([1, 2, 3])('keeps logs without a gap through a split, a power cut and a merge, seed %i', async (seed) => {
  const calls = await runContinuously({
    seed,
    name: 'logs',
    prefix: `logs${seed}/`,
    create: (env) => logs(env, `{tag${seed}}`),
    createChecker: logsChecker,
  });
  const endings = calls.map(({ name, outcome, code }) => `${name}: ${code ?? outcome}`);
  const expected = [
    /plain transaction.*: committed/,
    /range transaction.*: committed/,
    /refused transaction.*: not_a_number/,
    /false condition.*: precondition_failed/,
    /^trim a.*: committed/,
    /^trim.*by force: committed/,
    /^delete the log.*: committed/,
    /^delete the prefix.*: committed/,
    /^(read|follow) . after \d+-\d+: committed/,
    /^consume.*: committed/,
    /the counter of .\): log_protected/,
    /the counter of . in a transaction\): log_protected/,
    /put entry.*: log_protected/,
  ];
  expect(endings).toEqual(expect.arrayContaining(expected.map((pattern) => expect.stringMatching(pattern))));
});

it('uses only what 0.7.0 serves at level 5, and the rest once the cluster is upgraded', () =>
  simulate(
    async (scene) => {
      const { cluster, client, tap, sleep } = scene;
      const [calls, violations] = [[] as Call[], [] as string[]];
      const common = { prefix: 'logs/', earlyMs: () => 0 };
      const checker = logsChecker({ ...common, fail: (violation) => violations.push(violation) });
      const log = (call: Call): void => {
        calls.push(call);
        checker.observe(call);
      };
      const workload = logs({ ...common, now: () => cluster.scheduler.nowMs, sleep, log }, '{tag}');
      const random = cluster.random.fork('logs');
      const has = (pattern: RegExp): boolean => calls.some(({ name }) => pattern.test(name));
      while (!(has(/^trim b/) && has(/^trim c/))) await workload.step(client, random);
      expect(tap.sent.filter(({ url }) => url.includes('/v1/logs'))).toEqual([]);
      expect(has(/the counter|put entry/)).toBe(false);
      await upgrade(scene);
      while (!(has(/^trim a/) && has(/^delete/) && has(/the counter/))) await workload.step(client, random);
      await workload.finish(client);
      checker.finish();
      expect(violations).toEqual([]);
    },
    { level: LEVEL_5 },
  ));
