/** Runs Helm on the chart. The types cover the fields that the tests read. */
import { execFileSync, spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { parseAllDocuments } from 'yaml';

export const CHART = join(import.meta.dirname, '../../../deploy/helm');

export type ProbeName = 'startupProbe' | 'readinessProbe' | 'livenessProbe';

export interface Container extends Record<ProbeName, { httpGet: { path: string; port: string; scheme: string } }> {
  command?: string[];
  args: string[];
  env: {
    name: string;
    value?: string;
    valueFrom?: { fieldRef?: { fieldPath: string }; configMapKeyRef?: { name: string; key: string } };
  }[];
  ports: { name: string; containerPort: number }[];
  volumeMounts: { name: string; mountPath: string; subPath?: string }[];
}

export interface VolumeSource {
  configMap?: { name: string };
  secret?: { name?: string; secretName?: string; items?: { key: string; path: string }[] };
  projected?: { sources: VolumeSource[] };
  persistentVolumeClaim?: object;
}

export interface PodSpec {
  initContainers?: Container[];
  containers: [Container];
  volumes: (VolumeSource & { name: string })[];
}

export interface Manifest {
  kind: string;
  metadata: { name: string };
  data: Record<string, string>;
  spec: { serviceName: string; template: { spec: PodSpec }; jobTemplate: Manifest };
}

export const hasHelm = spawnSync('helm', ['version']).status === 0;

export const helm = (args: readonly string[], values: object): string =>
  execFileSync('helm', [...args, CHART, '--namespace=test', '--values=-'], {
    input: JSON.stringify(values),
    encoding: 'utf8',
    stdio: 'pipe',
  });

export const render = (values: object = {}, kubeVersion = '1.35.0'): Manifest[] =>
  parseAllDocuments(helm(['template', 'quorate', `--kube-version=${kubeVersion}`], values), { version: '1.1' }).map(
    (document) => document.toJS(),
  );

export function find(manifests: readonly Manifest[], kind: string, name = 'quorate'): Manifest {
  const found = manifests.find((manifest) => manifest.kind === kind && manifest.metadata.name === name);
  if (found === undefined) throw new Error(`the chart has no ${kind} ${name}`);
  return found;
}
