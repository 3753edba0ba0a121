/** Checks the chart's backups, and restores one after the loss of all data volumes. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { eventually, podNames, type Release } from './release.ts';

const RUNBOOK = new URL('../../docs/runbooks/lost-cluster-kubernetes.md', import.meta.url);
const DEPLOYMENT = 'deployment/quorate-backup';

/** Runs a subcommand of `quorate backup` on the target, in the pod that has it mounted. */
function onTarget(release: Release, ...args: string[]): Promise<string> {
  const target = ['/var/backups/quorate', '--key-file=/etc/quorate/backup/backup.key'];
  return release.kubectl('exec', DEPLOYMENT, '--', 'quorate', 'backup', ...args, ...target);
}

/** Waits for a restore point that is newer than this call, and verifies the whole target. */
export async function whenBackedUp(release: Release): Promise<void> {
  const startMs = performance.now();
  await eventually('a new restore point', async () => {
    const waitedMs = performance.now() - startMs;
    const point = (await release.status()).last_restore_point;
    return point !== undefined && point.age_ms < waitedMs;
  });
  await onTarget(release, 'verify');
}

/** Switches to the CronJob, runs it once, and returns to the continuous backup. */
export async function takeScheduledBackup(release: Release): Promise<void> {
  await release.upgrade('--set=backup.schedule=@yearly');
  await release.kubectl('create', 'job', 'scheduled-backup', '--from=cronjob/quorate-backup');
  await release.kubectl('wait', '--for=condition=Complete', 'job/scheduled-backup', '--timeout=3m');
  await release.upgrade('--set=backup.schedule=');
  await whenBackedUp(release);
  assert.match(await onTarget(release, 'list'), /^(?=.*\bcomplete\b)(?!.*bases\/).*\d{8}T\d{6}Z/m);
}

/** Replaces all data volumes with empty ones, and then runs the commands of the runbook unchanged. */
export async function loseAndRestore(release: Release, size: number): Promise<void> {
  // Writes after the last restore point would be lost by design, and a restore needs a cluster without keys.
  await whenBackedUp(release);
  assert.deepEqual((await release.writer('stop')).failures, []);
  assert.deepEqual((await release.writer('audit')).violations, []);
  await whenBackedUp(release);

  await release.kubectl('scale', 'statefulset/quorate', '--replicas=0');
  await release.whenReady(0);
  await release.kubectl('delete', 'pvc', ...podNames(size).map((pod) => `data-${pod}`));
  await release.kubectl('scale', 'statefulset/quorate', `--replicas=${size}`);
  await release.whenReady(size);
  // The backup is still enabled. A restore point of the empty cluster would become the one that is restored.
  await eventually('the backup to reject the empty cluster', async () =>
    (await release.kubectl('logs', DEPLOYMENT)).includes('belongs to cluster'),
  );
  const { acknowledged, lost } = await release.writer('audit');
  assert.ok(acknowledged > 0 && lost.length === acknowledged, 'the cluster has not lost its data');

  const blocks = readFileSync(RUNBOOK, 'utf8').match(/(?<=^```sh\n).*?(?=^```)/gms)!;
  await release.shell(blocks.join(''));
  await release.whenHealthy(size);

  await release.writer('start');
  await release.quorate('put', 'marker', 'after-the-restore');
  await whenBackedUp(release);
  assert.match(await onTarget(release, 'log', '--key=marker'), /after-the-restore/);
  await release.quorate('verify', '--watch');
}
