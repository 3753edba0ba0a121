/** Fuzzes a real cluster from its OpenAPI document with Schemathesis (https://schemathesis.io). */
import { execFile, spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { clusterForTest } from './support/test-cluster.ts';

const EXECUTABLE = process.env['E2E_SCHEMATHESIS'] ?? 'schemathesis';
const MISSING = spawnSync(EXECUTABLE, ['--version']).status !== 0;
if (MISSING) console.warn(`skipping the OpenAPI fuzz test: ${EXECUTABLE} not found; set E2E_SCHEMATHESIS`);

const CHECKS = [
  'not_a_server_error',
  'status_code_conformance',
  'content_type_conformance',
  'response_headers_conformance',
  'response_schema_conformance',
  'unsupported_method',
];
const ARGUMENTS = [
  `--checks=${CHECKS.join(',')}`,
  '--phases=coverage,fuzzing',
  '--max-examples=20',
  '--generation-deterministic',
  '--suppress-health-check=all',
  '--no-shrink',
  '--no-color',
  // Its response never ends.
  '--exclude-operation-id=watch',
  // It would close an empty cluster for the rest of the run.
  '--exclude-operation-id=beginRestore',
];

it.skipIf(MISSING)('returns no server error and nothing that the document omits', { timeout: 600_000 }, async () => {
  const cluster = await clusterForTest({ nodes: 3, shards: 2 });
  const hooks = join(import.meta.dirname, 'support/schemathesis_hooks.py');
  const { cluster_id: clusterId, nodes } = await cluster.map();
  const env = {
    ...process.env,
    E2E_CLUSTER_ID: clusterId,
    E2E_PEER: nodes[1]!.peer,
    SCHEMATHESIS_HOOKS: hooks,
    PYTHONDONTWRITEBYTECODE: '1',
    NO_PROXY: '127.0.0.1',
  };
  const args = ['run', `${cluster.endpoints[0]}/openapi.json`, ...ARGUMENTS];
  const { failed, report } = await new Promise<{ failed: boolean; report: string }>((resolve) => {
    const child = execFile(EXECUTABLE, args, { cwd: cluster.dir, env }, (error, stdout, stderr) =>
      resolve({ failed: error !== null, report: stdout + stderr }),
    );
    onTestFinished(() => void child.kill());
  });
  expect(failed, report).toBe(false);
  expect(report).toMatch(/\d{4} generated/);
  expect(cluster.running).toHaveLength(3);
  // The fuzzer may have drained a node, which then is never ready again.
  const members = (await cluster.map()).nodes.map(({ id }) => id);
  for (const node of cluster.nodes) if (!members.includes(node.id)) await cluster.kill(node);
  await cluster.whenHealthy();
});
