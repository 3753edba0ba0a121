/** Uses a real cluster through a client that is generated from `/openapi.json`. */
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { LocalCluster } from '../support/local-cluster.ts';
import { ENVIRONMENT, NEEDS_PYTHON, PYTHON, pythonHas, run } from './toolchains.ts';

it('generates a Python client without warnings, which works with binary and text values', async ({ skip, signal }) => {
  skip(!pythonHas('openapi_python_client'), NEEDS_PYTHON);
  const cluster = await LocalCluster.start();
  onTestFinished(() => cluster.close());
  const url = cluster.endpoints[0]!;
  // The generator formats its output with ruff, and warns if that is not on the PATH.
  const scripts = await run(PYTHON, ['-c', 'import sysconfig; print(sysconfig.get_path("scripts"))']);
  const env = { ...ENVIRONMENT, PATH: `${scripts.stdout.trim()}:${process.env['PATH']}`, PYTHONPATH: cluster.dir };
  const options = { cwd: cluster.dir, env, signal };
  const flags = [`--url=${url}/openapi.json`, '--meta=none', '--output-path=quorate_api', '--fail-on-warning'];
  const { stdout, stderr } = await run(PYTHON, ['-m', 'openapi_python_client', 'generate', ...flags], options);
  expect(stdout + stderr).not.toMatch(/warning/i);
  expect((await run(PYTHON, [join(import.meta.dirname, 'generated-client.py'), url], options)).stdout).toBe('ok\n');
});
