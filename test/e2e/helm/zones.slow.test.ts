/** How the chart finds a pod's zone. cluster.slow.test.ts and test/kubernetes check that the zone reaches the cluster. */
import { beforeEach, expect, test } from 'vitest';
import { find, hasHelm, render } from './chart.ts';

beforeEach(({ skip }) => skip(!hasHelm, 'helm is not installed'));

test.each([
  ['1.34.3', {}, true],
  ['1.27.1-gke.1', { zoneFrom: null, insecure: true }, true],
  ['1.34.3', { zoneFrom: 'pod' }, false],
  ['1.35.0-eks-1', {}, false],
  ['1.35.0', { zoneFrom: 'node' }, true],
])('on Kubernetes %s with %j, reads the node: %s', (version, values, readsNode) => {
  const manifests = render(values, version);
  const access = manifests.map(({ kind }) => kind).filter((kind) => /Account|Role/.test(kind));
  expect(access).toEqual(readsNode ? ['ServiceAccount', 'ClusterRole', 'ClusterRoleBinding'] : []);
  const { initContainers, containers } = find(manifests, 'StatefulSet').spec.template.spec;
  expect(JSON.stringify(initContainers).includes('kube-api')).toBe(readsNode);
  expect(JSON.stringify(containers)).not.toContain('kube-api');
});

test('prefers separate hosts without relying on zone labels, unless the values say otherwise', () => {
  const hasRule = (values: object) => JSON.stringify(render(values)).includes('podAffinityTerm');
  expect(hasRule({})).toBe(true);
  expect(hasRule({ affinity: { podAntiAffinity: {} } })).toBe(false);
  expect(hasRule({ topologySpread: { 'kubernetes.io/hostname': null } })).toBe(false);
});
