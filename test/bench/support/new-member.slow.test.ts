/** Runs a small version of `bench:snapshot` on a real cluster. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { LocalCluster } from '../../e2e/support/local-cluster.js';
import { logMeasurement } from '../../e2e/support/report.js';
import { runCli } from '../../kv/cli/run-cli.js';
import { withLoad } from './http-load.js';
import { addMember, fillWithData, joinNode } from './new-member.js';
import { fill, scheduled, uniformLoad } from './workload.js';

const KEYS = 1_000;
const REQUESTS_PER_S = 400;
const DATA = { mib: 24, valueBytes: 64 * 1024 };

let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 1 });
  await fill(cluster, KEYS);
  await fillWithData(cluster, DATA);
}, 90_000);
afterAll(() => cluster.close());

describe('adding a member to a shard with data', () => {
  it('transfers all data without failing a client request', async () => {
    const options = scheduled(uniformLoad(cluster, KEYS), REQUESTS_PER_S);
    await joinNode(cluster, 'n4');
    const arrival = addMember(cluster, 'n4', 60_000);
    const clients = await withLoad(options, (load) => load.measure(arrival));
    logMeasurement('a new member', { ...(await arrival), requests: clients.requests, p99Ms: clients.p99Ms });
    expect(clients.errors).toBe(0);
    expect(clients.requests).toBeGreaterThan(0);
    const verified = await runCli(['verify', '--mib-per-s', '64', '--watch', '--endpoints', cluster.endpoints.join()]);
    expect(verified.exit, `${verified.out}${verified.err}`).toBe(0);
    expect(verified.out).toContain('n4');
  }, 120_000);
});
