/** A cluster whose nodes run with the Helm chart's rendered configuration. The tests build on each other. */
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeEach, describe, expect, test } from 'vitest';
import { until } from '../../../src/kv/chaos/support/until.ts';
import type { ClusterView } from '../../../src/kv/client/index.ts';
import { find, hasHelm, type Manifest, render } from './chart.ts';
import { LocalPod } from './local-pod.ts';

const WAIT_MS = 90_000;
/** With two shards, a fourth pod receives a replica. */
const VALUES = {
  bootstrap: { shards: 2 },
  config: { limits: { value_bytes: 2_097_152 } },
  backup: { enabled: true, claimName: 'backups' },
};

const dir = mkdtempSync(join(tmpdir(), 'quorate-helm-'));
const pods = new Map<number, LocalPod>();
const pod = (ordinal: number): LocalPod => pods.get(ordinal)!;
let manifests: Manifest[] = [];

/** The earlier Secrets come first and so stay in force, which in a real upgrade is the work of Helm's `lookup`. */
function upgrade(values: object): void {
  manifests = [...manifests.filter(({ kind }) => kind === 'Secret'), ...render({ ...VALUES, ...values })];
}

/** Runs the hook that precedes a change to these values. It sees the ConfigMap of the current release. */
function runHook(values: object, job = 'quorate-drain'): Promise<void> {
  const { spec } = find(render({ ...VALUES, ...values }), 'Job', job).spec.template;
  return new LocalPod(dir, manifests, job, spec).runCommand();
}

const status = async (): Promise<ClusterView> => JSON.parse(await pod(2).exec(['status', '-o', 'json']));

/** Starts a pod at a new IP address, which DNS learns only after the node is running. */
async function startPod(ordinal: number): Promise<void> {
  const { serviceName, template } = find(manifests, 'StatefulSet').spec;
  const started = new LocalPod(dir, manifests, `quorate-${ordinal}`, template.spec);
  if (ordinal === 3) started.zone = 'b';
  pods.set(ordinal, started);
  await started.start();
  await started.untilPasses('livenessProbe', WAIT_MS);
  started.publish(`${started.name}.${serviceName}.test.svc.cluster.local`);
  await started.untilPasses('startupProbe', WAIT_MS);
}

async function hasReplica({ name }: LocalPod): Promise<boolean> {
  const { shards } = await status();
  return shards.some(({ members }) => members.some(({ node, role }) => node === name && role !== 'learner'));
}

beforeEach(({ skip }) => skip(!hasHelm || process.platform !== 'linux', 'needs helm and Linux'));

afterAll(async () => {
  await Promise.all([...pods.values()].map((each) => each.kill()));
  rmSync(dir, { recursive: true });
});

describe('a release', () => {
  test('three pods form a secure cluster', async () => {
    upgrade({});
    await Promise.all([0, 1, 2].map(startPod));
    await pod(0).exec(['put', 'greeting', 'hello']);
    await pod(0).exec(['probe', '--ready']);
    const monitor = '--token-file=/etc/quorate/access/monitor.token';
    await pod(1).exec(['status', monitor]);
    await expect(pod(1).exec(['get', 'greeting', monitor])).rejects.toThrow('no access to keys');
  });

  test('a fourth pod joins and receives a replica', async () => {
    upgrade({ replicaCount: 4 });
    await startPod(3);
    expect(await pod(3).exec(['get', 'greeting'])).toBe('hello');
    const labels = async () => (await status()).nodes.slice(2).map((node) => node.labels);
    await expect.poll(labels, { timeout: WAIT_MS }).toEqual([{ host: 'worker' }, { host: 'worker', zone: 'b' }]);
    await until('a replica on the new pod', WAIT_MS, () => hasReplica(pod(3)), 1_000);
  });

  test('the hook drains the pods that a smaller release deletes, and can be repeated', async () => {
    await runHook({ replicaCount: 5 });
    upgrade({ replicaCount: 5 });
    await startPod(4);
    for (const job of ['quorate-drain', 'quorate-drain-rollback']) await runHook({ replicaCount: 3 }, job);
    const isReported = async () => String((await status()).removed_running?.toSorted()) === 'quorate-3,quorate-4';
    await until('status to report the drained pods', WAIT_MS, isReported, 1_000);
    await Promise.all([pod(3).kill(), pod(4).kill()]);
    // The last test starts this name on an empty volume.
    rmSync(pod(4).claim, { recursive: true });
    upgrade({ replicaCount: 4 });
  });

  test.each(['running', 'down'])('a pod that was %s during its drain returns on its old volume', async (state) => {
    if (state === 'down') {
      await pod(3).kill();
      await until('the shards to have leaders', WAIT_MS, () => status().then(Boolean, () => false), 1_000);
      await runHook({ replicaCount: 3 }, 'quorate-drain-rollback');
    }
    const incarnation = () => JSON.parse(readFileSync(join(pod(3).claim, 'node.json'), 'utf8')).incarnation;
    const before = incarnation();
    await startPod(3);
    expect(incarnation()).not.toBe(before);
    expect(await pod(3).exec(['get', 'greeting'])).toBe('hello');
    await until('a replica on the pod', WAIT_MS, () => hasReplica(pod(3)), 1_000);
  });

  test('the backup pod writes restore points, with a token that cannot delete keys', async ({ onTestFinished }) => {
    pod(1).publish('quorate.test.svc');
    const { spec } = find(manifests, 'Deployment', 'quorate-backup').spec.template;
    const backup = new LocalPod(dir, manifests, 'continuous-backup', spec);
    onTestFinished(() => backup.kill());
    await backup.start();
    const hasPoint = async () => (await pod(2).exec(['status'])).includes('last restore point');
    await until('a restore point', WAIT_MS, hasPoint, 1_000);
    await backup.kill();
    await expect(backup.exec(['del', 'greeting'])).rejects.toThrow('no access to keys');
    await pod(0).exec(['del', 'greeting']);
    await pod(0).exec(['restore', backup.claim, '--prefix=greeting']);
    expect(await pod(0).exec(['get', 'greeting'])).toBe('hello');
  });

  test('the scheduled backup job reaches the cluster through its Service', async () => {
    pod(1).publish('quorate.test.svc');
    const scheduled = render({ backup: { ...VALUES.backup, schedule: '0 2 * * *' } });
    const { spec } = find(scheduled, 'CronJob', 'quorate-backup').spec.jobTemplate.spec.template;
    const job = new LocalPod(dir, manifests, 'backup', spec);
    await job.run(spec.containers[0]);
    await job.exec(['backup', 'verify', join(job.claim, readdirSync(job.claim).sort()[0]!)]);
  });

  test('a pod that lost its volume is replaced', async () => {
    await pod(1).kill();
    await expect(pod(1).exec(['probe'])).rejects.toThrow('ECONNREFUSED');
    rmSync(pod(1).claim, { recursive: true });
    await startPod(1);
    expect(await hasReplica(pod(1))).toBe(true);
    for (const { claim } of [pod(1), pod(2)]) {
      const log = readFileSync(`${claim}.log`, 'utf8');
      expect(log).toContain('if quorate-1 has lost its data, it is replaced automatically');
      expect(log).not.toContain('enable auto-replace');
    }
  });

  test('a drained pod leaves the Service', async () => {
    await runHook({ firstOrdinal: 1 });
    await until('the pod to fail its probe', WAIT_MS, async () => !(await pod(0).passes('readinessProbe')));
    await pod(0).kill();
    upgrade({ firstOrdinal: 1 });
  });

  test('a pod without peers leaves the Service, but is not restarted', async () => {
    await Promise.all([pod(1).kill(), pod(2).kill()]);
    await until('the pod to lose its leaders', WAIT_MS, async () => !(await pod(3).passes('startupProbe')));
    await expect(pod(3).exec(['probe', '--ready'])).rejects.toThrow('status 503');
    await until('the pod to turn unready', WAIT_MS, async () => !(await pod(3).passes('readinessProbe')));
    expect(await pod(3).passes('livenessProbe')).toBe(true);
  });

  test('without a majority, the hook fails only a change that deletes a pod', async () => {
    await runHook({ firstOrdinal: 1, config: { log: { level: 'debug' } } });
    await expect(runHook({ firstOrdinal: 2 })).rejects.toThrow('cannot drain quorate-1: ');
  });

  test('the cluster returns at new addresses, and grows again after scaling down', async () => {
    await pod(3).kill();
    await Promise.all([1, 2, 3, 4].map(startPod));
    expect(await pod(4).exec(['get', 'greeting'])).toBe('hello');
  });
});
