/** `npm run bench -- overhead`: compares a secure cluster with an open one, and this build with another. */
import { QuorateClient } from '../../src/kv/client/index.ts';
import { readFlags, whole } from '../command-line.ts';
import { LocalCluster } from '../e2e/support/local-cluster.ts';
import { buildIn } from './support/cluster.ts';
import { compare } from './support/compare.ts';
import { httpRequest, runLoad } from './support/http-load.ts';

const KEYS = 5_000;
const BODIES = { PUT: 'v'.repeat(100), GET: '' };

const flags = readFlags(
  { script: 'bench overhead', about: 'Measure the cost of TLS with tokens, or compare two builds.' },
  {
    seconds: { ...whole('duration of each case in each round'), default: '3' },
    baseline: { type: 'string', describe: 'compare with this built checkout instead, both without TLS' },
  },
);

/** Returns the header with an application's token, which unlike the root token is checked against grants. */
async function authorization({ endpoints, access }: LocalCluster): Promise<string> {
  if (access.token === undefined) return '';
  const client = new QuorateClient({ endpoints, ...access });
  await client.admin.request('PUT /v1/admin/roles/{name}', {
    name: 'bench',
    grants: [{ prefix: 'k/', access: 'readwrite' }],
  });
  const { token } = await client.admin.request('POST /v1/admin/tokens', { name: 'bench', roles: ['bench'] });
  client.close();
  return `Authorization: Bearer ${token}\r\n`;
}

/** Returns a function that measures requests per second with 64 connections spread over all nodes. */
async function meterFor(cluster: LocalCluster): Promise<(method: keyof typeof BODIES) => Promise<number>> {
  const header = await authorization(cluster);
  const target = { endpoints: cluster.endpoints, ca: cluster.access.ca, connections: 64 };
  let next = 0;
  const measure = async (method: keyof typeof BODIES): Promise<number> => {
    const requests = Array.from({ length: KEYS }, (_, i) =>
      httpRequest(`${method} /v1/kv/k/${i}`, BODIES[method], header),
    );
    const request = (): Buffer => requests[next++ % KEYS]!;
    const { errors, perSecond } = await runLoad({ ...target, request }, flags.seconds * 1_000, 1_000);
    if (errors > 0) throw new Error(`${errors} requests failed`);
    return perSecond;
  };
  // Short rounds may not write every key, and a GET of a missing key would count as failed.
  while (next < KEYS) await measure('PUT');
  return measure;
}

const { baseline } = flags;
const subject = await LocalCluster.start({ secure: !baseline });
const control = await LocalCluster.start(baseline ? buildIn(baseline) : {});
try {
  const [measured, reference] = [await meterFor(subject), await meterFor(control)];
  for (const method of ['PUT', 'GET'] as const) {
    const name = `${method}/s, ${baseline ? 'against the baseline' : 'secure against open'}`;
    await compare(name, async () => [await measured(method), await reference(method)]);
  }
} finally {
  await Promise.all([subject.close(), control.close()]);
}
