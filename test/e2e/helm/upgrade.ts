/** Renders an upgrade against a minimal Kubernetes API, so that the chart's `lookup` calls find existing objects. */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { promisify } from 'node:util';
import { parseAllDocuments } from 'yaml';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { CHART, type Manifest } from './chart.ts';

const KINDS = {
  v1: ['ConfigMap', 'Secret', 'Service', 'ServiceAccount'],
  'apps/v1': ['Deployment', 'StatefulSet'],
  'batch/v1': ['CronJob', 'Job'],
  'policy/v1': ['PodDisruptionBudget'],
  'rbac.authorization.k8s.io/v1': ['ClusterRole', 'ClusterRoleBinding'],
};
const FLAGS = ['--is-upgrade', '--dry-run=server', '--disable-openapi-validation', '--kubeconfig=/dev/null'];

type Existing = Pick<Manifest, 'kind' | 'metadata'>;

const resourceOf = (kind: string): string => `${kind.toLowerCase()}s`;

/** Returns the discovery documents and the objects by their paths. */
function responsesFor(existing: readonly Existing[]): Map<string, object> {
  const groups = ['apps', 'batch', 'policy', 'rbac.authorization.k8s.io'].map((name) => ({
    name,
    versions: [{ groupVersion: `${name}/v1`, version: 'v1' }],
  }));
  const responses = new Map<string, object>([
    ['/version', { major: '1', minor: '33', gitVersion: 'v1.33.0' }],
    ['/api', { versions: ['v1'] }],
    ['/apis', { groups }],
  ]);
  for (const [apiVersion, kinds] of Object.entries(KINDS)) {
    const path = apiVersion === 'v1' ? '/api/v1' : `/apis/${apiVersion}`;
    const resources = kinds.map((kind) => ({ name: resourceOf(kind), kind, namespaced: true }));
    responses.set(path, { groupVersion: apiVersion, resources });
    for (const object of existing.filter(({ kind }) => kinds.includes(kind))) {
      responses.set(`${path}/namespaces/test/${resourceOf(object.kind)}/${object.metadata.name}`, {
        apiVersion,
        ...object,
      });
    }
  }
  return responses;
}

export async function renderUpgrade(existing: readonly Existing[], values: object): Promise<Manifest[]> {
  const responses = responsesFor(existing);
  const server = createServer((request, response) => {
    const body = responses.get(request.url!.split('?')[0]!);
    response.writeHead(body ? 200 : 404, { 'content-type': 'application/json' }).end(JSON.stringify(body));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  try {
    const api = `--kube-apiserver=http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const args = ['template', 'quorate', CHART, '--namespace=test', '--values=-', ...FLAGS, api];
    const env = { ...process.env, KUBECACHEDIR: temporaryDirectory() };
    const helm = promisify(execFile)('helm', args, { env });
    helm.child.stdin!.end(JSON.stringify(values));
    return parseAllDocuments((await helm).stdout, { version: '1.1' }).map((document) => document.toJS());
  } finally {
    server.close();
  }
}
