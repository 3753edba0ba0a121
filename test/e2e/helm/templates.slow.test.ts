/** What the Helm chart renders and rejects. */
import { readFileSync } from 'node:fs';
import { beforeEach, expect, test } from 'vitest';
import { parse } from 'yaml';
import manifest from '../../../package.json' with { type: 'json' };
import { find, hasHelm, helm, render } from './chart.ts';

const EXTRAS = {
  serviceMonitor: { enabled: true, labels: { release: 'prometheus' } },
  backup: { enabled: true, target: 's3://bucket/path', envSecret: 'aws', keySecret: 'key' },
  env: [{ name: 'OTEL_SERVICE_NAME', value: 'kv' }],
  podAnnotations: { team: 'storage' },
};
const podOf = (values: object) => find(render(values), 'StatefulSet').spec.template;

beforeEach(({ skip }) => skip(!hasHelm, 'helm is not installed'));

test.each([
  ['the defaults', {}],
  ['all options', EXTRAS],
  ['scheduled backups', { backup: { ...EXTRAS.backup, schedule: '0 2 * * *' } }],
  ['insecure', { ...EXTRAS, insecure: true }],
  ['existing certificates', { ...EXTRAS, tls: { nodeSecret: 'nodes' } }],
])('passes helm lint with %s', (_, values) => {
  expect(helm(['lint', '--strict'], values)).toContain('0 chart(s) failed');
  expect(podOf(values).spec.containers).toMatchObject([{ image: `quorate:${manifest.version}` }]);
});

test.each([
  [{ replicas: 5 }, 'replicas'],
  [{ replicaCount: 2 }, 'replicaCount'],
  [{ config: { join: [] } }, 'join'],
  [{ config: { workers: 2 } }, 'workers'],
  [{ workers: 0 }, 'workers'],
  [{ bootstrap: { members: 5 } }, 'replicaCount: must be at least bootstrap.members'],
  [{ bootstrap: { replicas: 5 } }, 'bootstrap.replicas: must be at most'],
  [{ backup: { enabled: true } }, 'set either target or claimName'],
  [{ backup: { keep: 'a week' } }, 'keep'],
])('rejects %j', (values, message) => {
  expect(() => render(values)).toThrow(message);
});

test('lets an upgrade go below the number of initial members', () => {
  const values = { replicaCount: 3, bootstrap: { members: 5 } };
  expect(helm(['template', 'quorate', '--is-upgrade'], values)).toContain('pods: quorate-0 quorate-1 quorate-2\n');
});

test.each([
  [{}, 1],
  [{ replicaCount: 5 }, 1],
  [{ replicaCount: 9 }, 3],
  [{ bootstrap: { shards: 4 } }, 4],
  [{ replicaCount: 4, workers: 6 }, 8],
  [{ workers: 'auto' }, undefined],
  [{ workers: null }, 1],
])('starts %j with %s shards', (values, shards) => {
  expect(parse(find(render(values), 'ConfigMap').data['node.yaml']!).bootstrap.shards).toBe(shards);
});

test('passes workers in a variable, which pods of the previous version do not see', () => {
  const variables = (values: object) =>
    podOf(values).spec.containers[0]!.env.filter(({ name }) => name.includes('WORKERS'));
  expect(variables({})).toEqual([]);
  for (const workers of [4, 'auto'])
    expect(variables({ workers })).toEqual([{ name: 'QUORATE_WORKERS', value: `${workers}` }]);
});

test('serves the Redis protocol unless it is turned off', () => {
  const mentions = (values: object) => render(values).filter((each) => JSON.stringify(each).includes('7201'));
  expect(mentions({}).map(({ kind }) => kind)).toEqual(['ConfigMap', 'Service', 'Service', 'StatefulSet']);
  expect(mentions({ redis: { enabled: false } })).toEqual([]);
  expect(mentions({ redis: null })).toEqual([]);
});

test('restarts pods for a changed setting, but not for scaling', () => {
  const pod = podOf({});
  expect(podOf({ replicaCount: 5, firstOrdinal: 1 })).toEqual(pod);
  expect(podOf({ config: { log: { level: 'debug' } } })).not.toEqual(pod);
});

test.each([
  [{}, 86_400, '86395000', '300000'],
  [
    { config: { defaults: { auto_split: '1GiB' }, shutdown: { wait_for_members: false } } },
    86_400,
    '86395000',
    '300000',
  ],
  [{ terminationGracePeriodSeconds: null, rebuildAfterSeconds: null }, 86_400, '86395000', '300000'],
  // The values that `helm upgrade --reuse-values` takes from the chart of 0.6.0.
  [{ terminationGracePeriodSeconds: 300, waitForMembers: null }, 86_400, '86395000', '300000'],
  [{ terminationGracePeriodSeconds: 600, waitForMembers: null }, 600, '595000', '300000'],
  [{ terminationGracePeriodSeconds: 300 }, 300, '295000', '300000'],
  [{ terminationGracePeriodSeconds: 3600, rebuildAfterSeconds: 0 }, 3600, '3595000', '0'],
])('tells the node its grace period and when to rebuild with %j', (values, graceSeconds, graceMs, rebuildMs) => {
  const env = expect.arrayContaining([
    { name: 'QUORATE_SHUTDOWN_GRACE_MS', value: graceMs },
    { name: 'QUORATE_DEFAULTS_REBUILD_AFTER_MS', value: rebuildMs },
  ]);
  expect(podOf(values).spec).toMatchObject({ terminationGracePeriodSeconds: graceSeconds, containers: [{ env }] });
});

test.each([
  [{}, true],
  [{ waitForMembers: null }, true],
  [{ config: { shutdown: { grace_ms: 60_000 } } }, true],
  [{ waitForMembers: false }, false],
  [{ config: { shutdown: { wait_for_members: false } } }, false],
])('tells the node whether to wait for missing members with %j', (values, waits) => {
  expect(JSON.stringify(podOf(values)).includes('"QUORATE_SHUTDOWN_WAIT_FOR_MEMBERS","value":"true"')).toBe(waits);
});

test('does not give a node that fails its liveness probe the long grace period', () => {
  expect(podOf({}).spec.containers[0].livenessProbe).toMatchObject({ terminationGracePeriodSeconds: 30 });
});

const { autoSplit } = parse(
  readFileSync(new URL('../../../deploy/helm/values.yaml', import.meta.url), 'utf8'),
).bootstrap;

test.each([
  [{}, autoSplit],
  [{ bootstrap: { autoSplit: '512Mi' }, config: { defaults: { rebuild_after_ms: 0 } } }, '512Mi'],
  [{ bootstrap: { autoSplit: 'off' } }, undefined],
  [{ bootstrap: { autoSplit: false } }, undefined],
  [{ bootstrap: { autoSplit: null } }, undefined],
  [{ config: { defaults: { auto_split: '1GiB' } } }, undefined],
])('tells the node when a new cluster splits with %j', (values, size) => {
  expect(/"QUORATE_DEFAULTS_AUTO_SPLIT","value":"(.*?)"/.exec(JSON.stringify(podOf(values)))?.[1]).toBe(size);
});

test('splits at the same size as the production guide', () => {
  const guide = readFileSync(new URL('../../../docs/operators/production.md', import.meta.url), 'utf8');
  expect(guide).toContain(`auto_split: ${autoSplit} `);
});

test('renders the same every time with existing Secrets, as GitOps tools need', () => {
  const values = { ...EXTRAS, tls: { caSecret: 'ca' }, auth: { tokenSecret: 'tokens' } };
  expect(render(values)).toEqual(render(values));
});
