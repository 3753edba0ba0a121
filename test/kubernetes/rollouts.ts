/** Rollouts and restarts that meet a cluster with pods that are down. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { eventually, podNames, type Release } from './release.ts';

/** Longer than a pod takes to stop when nothing delays it. */
const HOLD_MS = 30_000;
/** Far below the pods' grace period, which they would use up if they waited for each other. */
const MAX_STOP_SECONDS = 60;

/** Keeps a pod down during `work`. The StatefulSet cannot recreate a deleted pod while a finalizer keeps its object. */
async function whileDown(release: Release, pod: string, work: () => Promise<void>): Promise<void> {
  const setFinalizers = (...finalizers: string[]) =>
    release.kubectl('patch', 'pod', pod, '--type=merge', `--patch=${JSON.stringify({ metadata: { finalizers } })}`);
  await setFinalizers('quorate.test/down');
  try {
    await release.kubectl('delete', 'pod', pod, '--wait=false');
    await eventually(`${pod} to be down`, async () =>
      (await release.status()).nodes.some(({ id, state }) => id === pod && state === 'down'),
    );
    await work();
  } finally {
    await setFinalizers();
  }
}

/** The last pod is deleted although the first is down. The writer notices if that costs the majority. */
export async function restartWithPodDown(release: Release, size: number): Promise<void> {
  assert.equal(size, 3, 'this step needs a cluster without a spare pod');
  await whileDown(release, 'quorate-0', async () => {
    await release.kubectl('rollout', 'restart', 'statefulset/quorate');
    // The controller does this too, unless its feature gate MaxUnavailableStatefulSet is on.
    await release.kubectl('delete', 'pod', 'quorate-2', '--wait=false');
    await sleep(HOLD_MS);
  });
  await release.whenRolledOut();
  await release.whenHealthy(size);
}

/** The majority depends on each of the running pods, but none may wait, because no pod stays. */
export async function restartAllWithPodDown(release: Release, size: number): Promise<void> {
  const [first, ...others] = podNames(size);
  await whileDown(release, first!, async () => {
    await release.kubectl('delete', 'pod', ...others, `--timeout=${MAX_STOP_SECONDS}s`);
  });
  await release.whenHealthy(size);
}

/** A rollout ends at the first pod that does not start. The next rollout must replace that pod. */
export async function repairBrokenRollout(release: Release, size: number): Promise<void> {
  await release.upgrade('--set-json=env=[{"name":"QUORATE_MEMORY","value":"plenty"}]', '--wait=hookOnly');
  await eventually('a pod to crash', async () =>
    (await release.pods()).some(({ status }) => status.containerStatuses?.[0]?.lastState.terminated?.exitCode === 1),
  );
  await release.upgrade('--set-json=env=[]');
  await release.whenRolledOut();
  await release.whenHealthy(size);
}
