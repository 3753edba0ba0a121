/** Runs the Kubernetes example of the chaos guide in the writer's pod, where the name of the Service resolves. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { Release } from './release.ts';

const GUIDE = new URL('../../docs/operators/chaos.md', import.meta.url);

export async function runChaosExample(release: Release, size: number): Promise<void> {
  const blocks = readFileSync(GUIDE, 'utf8').match(/(?<=^```sh\n).*?(?=^```)/gms)!;
  const example = blocks
    .find((block) => block.includes('kubectl delete pod'))!
    .replaceAll('.default.svc', `.${release.namespace}.svc`)
    .replace('--time 10m', '--time 2m');
  const account = `--serviceaccount=${release.namespace}:default`;
  await release.kubectl('create', 'role', 'chaos', '--verb=get,list,watch,delete', '--resource=pods');
  await release.kubectl('create', 'rolebinding', 'chaos', '--role=chaos', account);
  // The image has no kubectl, so the pod gets a copy of this machine's. BusyBox's `cat` would cut that copy short.
  const receive = "process.stdin.pipe(fs.createWriteStream('/work/kubectl', { mode: 0o755 }))";
  await release.shell(`kubectl exec --stdin writer -- node -e "${receive}" < "$(type -P kubectl)"`);
  const setUp = 'cd /work; cp /test/ca.crt /test/root.token .; PATH=/work:$PATH';
  const before = new Set((await release.pods()).map(({ metadata }) => metadata.uid));

  await release.kubectl('exec', 'writer', '--', 'sh', '-ec', `${setUp}\n${example}`).catch((error) => {
    throw new Error(`${error.stdout}${error.stderr}`);
  });

  await release.whenHealthy(size);
  const isNew = (await release.pods()).map(({ metadata }) => !before.has(metadata.uid));
  assert.ok(isNew.includes(true), 'the example has deleted no pod');
}
