/** The chart's backup pods and their token. */
import { beforeEach, expect, test } from 'vitest';
import { find, hasHelm, type Manifest, render } from './chart.ts';
import { renderUpgrade } from './upgrade.ts';

const CONTINUOUS = { enabled: true, target: 's3://bucket/path' };
const SCHEDULED = { ...CONTINUOUS, schedule: '0 2 * * *' };
const OLD_TOKENS = {
  kind: 'Secret',
  metadata: { name: 'quorate-tokens' },
  // An empty file disables the root token.
  data: { 'monitor.token': btoa('the-monitor-token'), 'root.token': '' },
};
const backupsOf = (manifests: Manifest[]) => manifests.filter(({ metadata }) => metadata.name === 'quorate-backup');

beforeEach(({ skip }) => skip(!hasHelm, 'helm is not installed'));

test.each([
  [{}, ['--interval=10s', '--keep=7d']],
  [{ interval: null, keep: null }, ['--interval=10s', '--keep=7d']],
  [{ interval: '1m', keep: '30d' }, ['--interval=1m', '--keep=30d']],
])('backs up continuously in one pod with %j', (values, flags) => {
  const args = ['backup', 'create', CONTINUOUS.target, '--follow', ...flags];
  const template = { spec: { restartPolicy: 'Always', containers: [{ args }] } };
  expect(backupsOf(render({ backup: { ...CONTINUOUS, ...values } }))).toMatchObject([
    { kind: 'Deployment', spec: { replicas: 1, strategy: { type: 'Recreate' }, template } },
  ]);
});

test.each([CONTINUOUS, SCHEDULED])('mounts only the CA certificate and the backup token with %j', (backup) => {
  const workload = backupsOf(render({ backup }))[0]!;
  const sources = ['ca.crt', 'backup.token'].map((key) => ({ secret: { items: [{ key }] } }));
  expect((workload.spec.jobTemplate ?? workload).spec.template.spec.volumes).toMatchObject([
    { projected: { sources } },
  ]);
  expect(JSON.stringify(workload)).not.toContain('root.token');
});

test.each([CONTINUOUS, SCHEDULED])('leaves the AWS credentials to a service account with %j', (backup) => {
  const podOf = (serviceAccountName: string) => {
    const workload = backupsOf(render({ backup: { ...backup, serviceAccountName } }))[0]!;
    return (workload.spec.jobTemplate ?? workload).spec.template.spec;
  };
  // The kubelet makes a projected token readable for fsGroup.
  const account = { serviceAccountName: 's3', serviceAccount: 's3', securityContext: { fsGroup: 1000 } };
  expect(podOf('s3')).toMatchObject(account);
  expect(JSON.stringify(podOf('s3'))).not.toMatch(/AWS_|envFrom/);
  expect(podOf('')).toMatchObject({ serviceAccountName: '', serviceAccount: '' });
});

test('adds the backup token to a generated Secret once, and keeps the other tokens', async () => {
  const tokens = find(await renderUpgrade([OLD_TOKENS], {}), 'Secret', 'quorate-tokens');
  expect(tokens.data).toEqual({ ...OLD_TOKENS.data, 'backup.token': expect.stringMatching(/^.{60}$/) });
  expect(await renderUpgrade([tokens], {})).toContainEqual(tokens);
});

test("requires the backup token in a user's Secret only if backups are enabled", async () => {
  const auth = { tokenSecret: 'quorate-tokens' };
  expect(JSON.stringify(await renderUpgrade([OLD_TOKENS], { auth }))).not.toContain('backup.token');
  await expect(renderUpgrade([OLD_TOKENS], { auth, backup: SCHEDULED })).rejects.toThrow('add backup.token');
  const upgraded = await renderUpgrade(render(), { auth, backup: SCHEDULED });
  expect(JSON.stringify(find(upgraded, 'StatefulSet'))).toContain('QUORATE_AUTH_BACKUP_TOKEN_FILE');
});
