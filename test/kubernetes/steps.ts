/** The operations that run while clients write, in order. Each step leaves a healthy cluster. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { loseAndRestore, takeScheduledBackup, whenBackedUp } from './backups.ts';
import { runChaosExample } from './chaos.ts';
import { imageFlag, podNames, type Release } from './release.ts';
import { repairBrokenRollout, restartAllWithPodDown, restartWithPodDown } from './rollouts.ts';

export interface Step {
  /** Requests may fail in an unplanned step, but no acknowledged write may be lost. */
  readonly unplanned?: true;
  /** `size` is the number of pods before the step. */
  run(release: Release, size: number): Promise<void>;
}

/** Changes only `replicaCount`, and checks that the pods that stay are not restarted. */
const scaleTo = (count: number): Step => ({
  async run(release, size) {
    const staying = async () =>
      (await release.pods())
        .slice(0, Math.min(size, count))
        .map(({ metadata, status }) => [metadata.uid, status.containerStatuses?.[0]?.restartCount]);
    const before = await staying();
    await release.upgrade(`--set=replicaCount=${count}`);
    await release.whenHealthy(count);
    assert.deepEqual(await staying(), before, 'scaling restarted a pod');
  },
});

export const STEPS = {
  /** Changes nothing. If this step fails, the machine is too busy for the others to mean anything. */
  control: { run: () => sleep(10_000) },

  /** A run that includes this step starts with the chart and the image of the previous release. */
  upgrade: {
    async run(release, size) {
      const upgradeStatus = async () => JSON.parse(await release.quorate('upgrade', 'status', '--output=json'));
      const before = await upgradeStatus();
      await whenBackedUp(release);
      await release.upgrade(imageFlag(release.image));
      await release.kubectl('rollout', 'status', 'statefulset/quorate', '--timeout=5m');
      await release.whenHealthy(size);
      await release.whenLabelled();
      await whenBackedUp(release);
      assert.equal((await upgradeStatus()).state, 'ready');
      await release.kubectl('exec', 'quorate-0', '--', 'quorate', 'upgrade', 'finalize');
      const { state, level } = await upgradeStatus();
      assert.deepEqual({ state, level }, { state: 'finalized', level: before.level + 1 });
      await whenBackedUp(release);
      await release.quorate('verify', '--watch');
      const restarts = await release.kubectl('get', 'pods', '--output=jsonpath={..restartCount}');
      assert.match(restarts, /^0( 0)*$/, 'a node or the backup has crashed');
    },
  },

  'scheduled-backup': { run: takeScheduledBackup },

  restart: {
    async run(release, size) {
      await assert.rejects(release.upgrade('--set=config.log.levle=debug'), /levle/);
      await release.restart();
      await release.whenHealthy(size);
    },
  },

  'restart-with-pod-down': { run: restartWithPodDown },
  'broken-rollout': { run: repairBrokenRollout },
  'restart-all': { unplanned: true, run: restartAllWithPodDown },

  /** Before Kubernetes 1.35, the first upgrade leaves the pods without a zone. */
  zone: {
    async run(release, size) {
      await release.upgrade('--set=zoneFrom=pod');
      await release.whenHealthy(size);
      const zones = (await release.pods()).map(({ metadata }) => metadata.labels['topology.kubernetes.io/zone']);
      assert.deepEqual(
        (await release.status()).nodes.map(({ labels }) => labels['zone']),
        zones,
      );
      await release.upgrade('--set=zoneFrom=node');
      await release.whenHealthy(size);
      await release.whenLabelled();
    },
  },

  /** Only the disruption budget separates the evictions, as when the hosts are upgraded. */
  evict: {
    async run(release, size) {
      for (const pod of podNames(size)) await release.evict(pod);
      await release.whenHealthy(size);
    },
  },

  chaos: { unplanned: true, run: runChaosExample },

  'scale-to-5': scaleTo(5),
  'scale-to-3': scaleTo(3),
  /** quorate-3 returns on its old volume. */
  'scale-to-4': scaleTo(4),

  /** Undoes the previous step and repeats it. This time, quorate-3 returns on an empty volume. */
  rollback: {
    async run(release) {
      await release.rollback();
      await release.whenHealthy(3);
      await release.kubectl('delete', 'pvc', 'data-quorate-3');
      await scaleTo(4).run(release, 3);
    },
  },

  reshard: {
    async run(release, size) {
      await release.quorate('reshard', '--shards=4', '--watch');
      await release.whenHealthy(size);
      assert.equal((await release.status()).shards.length, 4);
    },
  },

  'lose-volume': {
    unplanned: true,
    async run(release, size) {
      await release.kubectl('delete', 'pvc', 'data-quorate-1', '--wait=false');
      await release.kubectl('delete', 'pod', 'quorate-1', '--now');
      await release.whenHealthy(size);
    },
  },

  /** `kubectl scale` bypasses the drain, so a shard still counts on the last pod when another member must stop. */
  'missing-pod': {
    async run(release, size) {
      assert.ok(size > 3, 'this step needs a spare pod; run scale-to-4 before it');
      const missing = `quorate-${size - 1}`;
      await release.kubectl('scale', 'statefulset/quorate', `--replicas=${size - 1}`);
      await release.whenReady(size - 1);
      const groups = (await release.status()).shards.map(({ members }) => members.map(({ node }) => node));
      const needed = groups.find((members) => members.includes(missing))?.find((node) => node !== missing);
      assert.ok(needed !== undefined, `no shard counts on ${missing}`);
      await assert.rejects(release.quorate('nodes', 'ok-to-stop', needed), { code: 1 });
      await release.evict(needed);
      await release.whenReady(size - 1);
      await release.restart();
      await release.kubectl('scale', 'statefulset/quorate', `--replicas=${size}`);
      await release.whenHealthy(size);
    },
  },

  restore: { run: loseAndRestore },
} satisfies Record<string, Step>;
