import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { clusterForTest } from './support/test-cluster.ts';

const ENDLESS_ON_SIGNAL = encodeURIComponent('process.on("SIGUSR2", () => { for (;;); })');

it('does not blame the disk for an event loop that computes without end', async () => {
  const { nodes } = await clusterForTest({
    nodes: 2,
    config: { disk: { stall_timeout_ms: 8_000 } },
    launch: () => ({ environment: { NODE_OPTIONS: `--import=data:text/javascript,${ENDLESS_ON_SIGNAL}` } }),
  });
  nodes[0]!.process!.kill('SIGUSR2');
  await expect.poll(() => nodes[0]!.process, { timeout: 60_000 }).toBeNull();
  expect(readFileSync(nodes[0]!.logFile, 'utf8')).toContain('blocked for 8000 ms by a computation');
});
